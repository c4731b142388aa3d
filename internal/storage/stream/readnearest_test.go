package stream

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// localDisk is a queuedNode whose reads cannot be given up.
type localDisk struct{ *queuedNode }

func (d localDisk) Read(ctx context.Context, seg atoll.SegmentID, block atoll.BlockNo, dst []byte) error {
	return d.queuedNode.Read(context.WithoutCancel(ctx), seg, block, dst)
}

func TestReadNearestLeavesOnlyADiskThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, depth, reads = 64 << 10, 32, 1024
		q := newQueuedCluster(t, 8*time.Millisecond)
		local := localDisk{&queuedNode{perRead: 8 * time.Millisecond, fetched: new(atomic.Int64)}}
		q.view.AddLocal(1, local)
		read := func() {
			var all sync.WaitGroup
			for range depth {
				all.Go(func() {
					dst := make([]byte, size)
					for range reads / depth {
						if err := q.view.ReadNearest(t.Context(), q.seg, 0, dst, nil); err != nil {
							t.Error(err)
						}
					}
				})
			}
			all.Wait()
		}
		read()
		if q.fetched.Load() > size*reads/10 {
			t.Errorf("%d of %d reads have crossed the link", q.fetched.Load()/size, reads)
		}
		defer time.Sleep(2 * local.occupy(time.Minute))
		local.fetched.Store(0)
		read()
		if local.fetched.Load() > 3*depth*size {
			t.Errorf("%d reads wait for a disk that hangs", local.fetched.Load()/size)
		}
	})
}

// Each fault strikes two replicas while a request is on its way, so it meets whichever is asked first, and second.
func TestReadNearestSurvivesAFaultAtEachHop(t *testing.T) {
	faults := map[string]func(c *linkedCluster, id atoll.NodeID){
		"request cut": func(c *linkedCluster, id atoll.NodeID) { c.net.Cut("host0", c.State().Nodes[id].Host) },
		"answer cut":  func(c *linkedCluster, id atoll.NodeID) { c.net.Cut(c.State().Nodes[id].Host, "host0") },
		"killed":      func(c *linkedCluster, id atoll.NodeID) { c.net.Kill(c.State().Nodes[id].Host) },
		"failed disk": func(c *linkedCluster, id atoll.NodeID) { c.nodes[id].fail(atoll.ErrIO) },
	}
	for name, fault := range faults {
		for spared := atoll.NodeID(1); spared <= 3; spared++ {
			t.Run(fmt.Sprint(name, spared), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newLinkedCluster(t, 0)
					w := c.writer(func(o *WriterOptions) { o.Nodes, o.Policy.Segment = c.views[0], 4096 })
					var e Entry
					payload(&e, 7, 16)
					if err := w.Append(t.Context(), &e); err != nil {
						t.Fatal(err)
					}
					w.Close(t.Context())
					want, got := make([]byte, 16*atoll.BlockSize), make([]byte, 16*atoll.BlockSize)
					if err := c.nodes[spared].Read(t.Context(), e.seg, e.first, want); err != nil {
						t.Fatal(err)
					}
					time.AfterFunc(time.Microsecond, func() {
						fault(c, spared%3+1)
						fault(c, (spared+1)%3+1)
					})
					err := c.views[0].ReadNearest(t.Context(), e.seg, e.first, got, nil)
					if err != nil || !bytes.Equal(got, want) {
						t.Errorf("the read differs from the replica; error: %v", err)
					}
				})
			})
		}
	}
}
