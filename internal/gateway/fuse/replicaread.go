package fuse

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/locate"
)

// A server's relay answers large READs from replicas. The kernel keeps their pages locked until the answer, so a
// notice of a later change waits for it, as it does for an answer of the primary.

// replicaMemoryWait is how long a READ waits for memory before it is forwarded.
const replicaMemoryWait = time.Second

// Replicas lets a relay read from replicas.
type Replicas struct {
	Reader   *locate.Reader
	Handle   atoll.UUID // Handle names the mount at the primary.
	MinBytes int        // Smaller reads are forwarded, unless they reach farWrite, the limit of some mounts.
	Memory   *budget.Share
	Count    func(bytes int)
}

// replicaReads tracks the READs that a relay has neither answered nor forwarded.
type replicaReads struct {
	starting sync.Mutex
	life     context.Context
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// start runs read in a goroutine, and reports false after stop.
func (all *replicaReads) start(read func(context.Context)) bool {
	all.starting.Lock()
	defer all.starting.Unlock()
	if all.life.Err() != nil {
		return false
	}
	all.running.Go(func() { read(all.life) })
	return true
}

// stop returns when every READ is answered or forwarded.
func (all *replicaReads) stop() {
	all.starting.Lock()
	all.cancel()
	all.starting.Unlock()
	all.running.Wait()
}

// startReplicaRead reports whether it has taken over a request of the kernel.
func (r *relay) startReplicaRead(p []byte) bool {
	from, size := r.m.replicas, readSize(p)
	if from == nil || size == 0 || size < min(from.MinBytes, farWrite) || !r.behind.idle() || !from.Reader.ShouldTry() {
		return false
	}
	request := slices.Clone(p)
	return r.reads.start(func(ctx context.Context) {
		if !r.readReplica(ctx, (*gofuse.ReadIn)(unsafe.Pointer(&request[0]))) {
			_ = r.send(request) // A failed send closes the connection.
		}
	})
}

// readReplica reports whether it has answered a READ.
func (r *relay) readReplica(ctx context.Context, in *gofuse.ReadIn) bool {
	from := r.m.replicas
	request := locate.Request{Handle: from.Handle, Item: in.NodeId, Off: int64(in.Offset), Size: int(in.Size)}
	if in.Flags&unix.O_NOATIME != 0 {
		request.Flags = locate.KeepAtime
	}
	size, claim := locate.BufferSize(request.Off, request.Size), from.Memory.Claim()
	defer claim.Release()
	waiting, cancel := context.WithTimeout(ctx, replicaMemoryWait)
	defer cancel()
	if claim.Wait(waiting, 2*int64(size)) != nil { // The node fills a buffer of its own.
		return false
	}
	buf := host.Alloc(size)
	defer buf.Release()
	p, ok := from.Reader.Read(ctx, request, buf.Bytes())
	if !ok {
		return false
	}
	from.Count(p.Size)
	head := replyTo(in.Unique, 0, nil)
	binary.NativeEndian.PutUint32(head, uint32(replyHeader+p.Size))
	r.sent.remove(in.Unique)
	r.m.dev.write(head, buf.Bytes()[p.Skip:][:p.Size]) // The device's readers notice if the mount has ended.
	return true
}
