package nbd

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/export"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium"
)

// A large read of a volume with a remote primary takes only its locations from there, and its data from this
// server's replica. It takes effect at the primary's lookup. Whatever goes wrong, the read is forwarded instead.

const (
	// minReplicaRead is the size from which the primary's cache would not keep the data.
	minReplicaRead = 256 << 10
	// maxReplicaSkips bounds how many large reads are forwarded without asking after a run of refusals.
	maxReplicaSkips = 16
	// locateLevel is the format level of the first release that serves locations.
	locateLevel = 6
)

// replicaReader is a remoteDevice's state for reads from the local replica.
type replicaReader struct {
	attachment *nbd.Attachment // This names the device's connection. Without it all reads are forwarded.

	locator   atomic.Pointer[locator]
	connected atomic.Bool  // A locator is open, or is being opened.
	refusals  atomic.Int64 // So many tries in a row have failed.
	skips     atomic.Int64 // So many reads are still to be forwarded without a try.
	dense     atomic.Bool  // The last try succeeded and met no hole.
}

// readReplica tries to fill p from the local replica, and reports whether it has.
func (f *remoteDevice) readReplica(p []byte, off int64) bool {
	r, n := &f.replica, int64(len(p))
	suits := n >= minReplicaRead && n <= maxLocatePages*atoll.BlockSize && (off|n)%atoll.BlockSize == 0
	if !suits || r.attachment == nil || f.primary.Process.Level < locateLevel || r.skips.Add(-1) >= 0 {
		return false
	}
	ok, dense := f.locateAndRead(p, off)
	if r.dense.Store(dense); ok {
		r.refusals.Store(0)
	} else {
		r.skips.Store(min(r.refusals.Add(1)-1, maxReplicaSkips))
	}
	return ok
}

// locateAndRead is one try of readReplica. dense says that it has read a range without holes.
func (f *remoteDevice) locateAndRead(p []byte, off int64) (ok, dense bool) {
	ctx, cancel := context.WithTimeout(f.life, atoll.RequestTimeout)
	defer cancel()
	s, a, l := f.set.s, f.replica.attachment, f.locator(ctx)
	if l == nil {
		return false, false
	}
	found, err := l.locate(export.LocateRequest{Volume: a.Volume, Attachment: a.ID, Generation: a.Generation, Off: off, Pages: uint32(len(p) / atoll.BlockSize)})
	if err != nil && f.replica.locator.CompareAndSwap(l, nil) {
		close(l.failed)
	}
	if err != nil || len(found.Extents) == 0 {
		return false, false
	}
	if err := found.Read(ctx, s.cfg.Nodes, p, off); err != nil {
		s.env.Log.Debug("local replica not read; forwarding", "medium", a.Volume, "off", off, "err", err)
		return false, false
	}
	s.replicaBytes.Add(float64(len(p)))
	return true, !slices.ContainsFunc(found.Extents, func(e medium.Extent) bool { return e.Segment == atoll.SegmentID{} })
}

// locator returns the connection for locations, which ends with the device's own. It returns nil if there is
// none yet: only one call at a time connects, and the others do not wait.
func (f *remoteDevice) locator(ctx context.Context) *locator {
	r := &f.replica
	if l := r.locator.Load(); l != nil || f.Ended() || !f.set.s.hasDisks() || r.connected.Swap(true) {
		return l
	}
	conn, err := f.primary.Dial(ctx, locateALPN)
	if err != nil {
		r.connected.Store(false)
		return nil
	}
	l := &locator{conn: conn, failed: make(chan struct{})}
	r.locator.Store(l)
	f.set.s.watchers.Go(func() {
		select {
		case <-l.failed:
		case <-f.Done():
		case <-f.life.Done():
		}
		_ = conn.Close() // Its requests change nothing.
		r.connected.Store(false)
	})
	return l
}

func (s *Frontend) hasDisks() bool { return slices.Contains(s.env.Session().Process().Roles, "node") }

// Dense implements nbd.Dense. Looking for holes first would double the round trips of reads from the local replica.
func (f *FailoverDevice) Dense(n int64) bool {
	remote, ok := f.At.Load().Device.(*remoteDevice)
	return ok && n >= minReplicaRead && remote.replica.dense.Load()
}
