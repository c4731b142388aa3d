package stream

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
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
