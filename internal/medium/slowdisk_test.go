package medium_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// slowDisk serves one read, write or flush at a time.
type slowDisk struct {
	slow      atomic.Bool // While it is set, each of them takes 100 ms.
	mu        sync.Mutex
	busyUntil time.Time
}

// occupy makes the disk busy for longer, and returns when it will be free.
func (d *slowDisk) occupy(cost time.Duration) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busyUntil = time.Now().Add(max(0, time.Until(d.busyUntil)) + cost)
	return d.busyUntil
}

func (d *slowDisk) serve(op host.Op, _ string, _, _ int64) error {
	if op&(host.OpRead|host.OpWrite|host.OpSync|host.OpSyncDir) != 0 && d.slow.Load() {
		time.Sleep(time.Until(d.occupy(100 * time.Millisecond)))
	}
	return nil
}

// Writes that cannot do without a slow disk go on after it has stalled once. Their retries must not keep it busy with
// segments that are given up before they exist.
func TestWritesResumeOnSlowDisk(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ids, o, disk := c.IDs(), c.Owner("one"), &slowDisk{}
		c.Kill(ids[0])
		c.Disk(ids[0]).Before = disk.serve
		c.Restart(ids[0])
		c.Report(ids[2], catalog.NodeReport{Total: 1 << 40, Free: 1 << 40, ReadOnly: true})
		toys := make([]*toy, 15)
		for i := range toys {
			toys[i] = openToy(t, o, o.Create(fmt.Sprint("toy", i), 4096).ID)
			must(t, toys[i].put(0, 0))
		}
		disk.slow.Store(true)
		disk.occupy(6 * time.Second)

		began := time.Now()
		var all sync.WaitGroup
		for _, k := range toys {
			all.Go(func() {
				for i := uint64(0); time.Since(began) < 90*time.Second; i++ {
					if err := k.put(0, i); err != nil && time.Since(began) > time.Minute {
						t.Errorf("%v after the stall began: %v", time.Since(began), err)
						return
					}
					time.Sleep(time.Second)
				}
			})
		}
		all.Wait()
		disk.slow.Store(false)
		if queue := time.Until(disk.occupy(0)); queue > 5*time.Second {
			t.Errorf("the disk has work for %v", queue)
		}
		time.Sleep(time.Until(disk.occupy(0)))
	})
}
