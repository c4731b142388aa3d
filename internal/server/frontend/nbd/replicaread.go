package nbd

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/locate"
)

// replicaReader is a remoteDevice's state for reads from replicas.
type replicaReader struct {
	*locate.Reader
	attachment *nbd.Attachment // This names the device's connection. Without it all reads are forwarded.
	dense      atomic.Bool     // The last try succeeded and met no hole.
}

// readReplica tries to fill p from replicas, and reports whether it has.
func (f *remoteDevice) readReplica(p []byte, off int64) bool {
	s, r, a := f.set.s, &f.replica, f.replica.attachment
	suits := len(p) >= s.env.MinReplicaRead && len(p) <= locate.MaxBytes && (off|int64(len(p)))%atoll.BlockSize == 0
	if !suits || a == nil || f.Ended() || !r.ShouldTry() {
		return false
	}
	ctx, cancel := context.WithTimeout(f.life, atoll.RequestTimeout) // Forwarding must fit into a guest's timeout too.
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		select {
		case <-f.Done(): // The read is retried at the next primary.
			cancel()
		case <-ctx.Done():
		}
	})
	piece, ok := r.Read(ctx, locate.Request{Volume: a.Volume, Handle: a.ID, Item: a.Generation, Off: off, Size: len(p)}, p)
	if !ok || piece.Size != len(p) {
		r.dense.Store(false)
		return false
	}
	r.dense.Store(!slices.ContainsFunc(piece.Runs[0].Extents, func(e medium.Extent) bool { return e.Segment == atoll.SegmentID{} }))
	s.replicaBytes.Add(float64(len(p)))
	return true
}

// Dense implements nbd.Dense. Looking for holes first would double the round trips of reads from replicas.
func (f *FailoverDevice) Dense(n int64) bool {
	remote, ok := f.At.Load().Device.(*remoteDevice)
	return ok && n >= locate.MinBytes && remote.replica.dense.Load()
}
