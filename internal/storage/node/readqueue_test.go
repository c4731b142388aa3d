package node

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestReadQueueFollowsTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q readQueue
		// deepest makes many reads, of which the disk serves one at a time, and returns the most that it had in the second half.
		deepest := func(each time.Duration) (deepest int) {
			const readers, reads = 200, 10
			var mu sync.Mutex
			var all sync.WaitGroup
			at, done, free := 0, 0, time.Now()
			for range readers {
				all.Go(func() {
					for range reads {
						began, _ := q.enter(t.Context())
						mu.Lock()
						if at, done = at+1, done+1; done > readers*reads/2 {
							deepest = max(deepest, at)
						}
						free = free.Add(each)
						wait := time.Until(free)
						mu.Unlock()
						time.Sleep(wait)
						mu.Lock()
						at--
						mu.Unlock()
						q.leave(began)
					}
				})
			}
			all.Wait()
			return deepest
		}
		if got := deepest(10 * time.Microsecond); got < 150 {
			t.Errorf("a fast disk gets %d of 200 reads at once", got)
		}
		if got := deepest(10 * time.Millisecond); got > 10 {
			t.Errorf("a disk that serves ten reads in time gets %d at once", got)
		}
	})
}

func TestAbandonedReadLeavesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := readQueue{running: minReads}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := q.enter(ctx)
		wantErr(t, err, atoll.ErrTimeout)
		q.leave(time.Now())
		if q.running != minReads-1 {
			t.Errorf("%d reads run", q.running)
		}
	})
}
