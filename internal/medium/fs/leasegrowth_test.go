package fs

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The heap that lease tables really take stays within their share, however many file systems fill them.
func TestGrowthLeaseTables(t *testing.T) {
	share, names := budget.NewCacheShare(budget.Inodes, 8<<20), 1500
	if tiertest.FullSize() {
		share, names = budget.New(1<<30).Share(budget.Inodes), 20_000
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // The second collection empties the pools of earlier tests.
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, count := range []int{10, 100} {
		mounts := make([]*Client, count)
		for i := range mounts {
			mounts[i] = newLeasing().reader
			mounts[i].f.leases.memory = share.Join(nil)
		}
		before := heap()
		for i := range names {
			for _, c := range mounts {
				c.LeaseEntry(Root, fmt.Sprint("file-", i), &Attr{Ino: uint64(2 + i)}, time.Now())
			}
		}
		taken := heap() - before
		if taken > share.Limit() || share.Used() < share.Limit()/2 {
			t.Errorf("%d tables take %d bytes and count %d, of %d", count, taken, share.Used(), share.Limit())
		}
		if tiertest.FullSize() {
			tiertest.Figure(t, fmt.Sprintf("full lease tables of %d file systems", count), fmt.Sprintf("%d MiB", taken>>20), fmt.Sprintf("%d MiB", share.Limit()>>20))
		}
		for _, c := range mounts {
			c.f.leases.memory.Leave()
		}
	}
}
