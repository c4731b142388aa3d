package pebblefs

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/budget"
)

// eagerStore always has a compaction waiting.
type eagerStore struct {
	pebble.DBForCompaction
	scheduler
	begun atomic.Int32
}

func (e *eagerStore) Schedule(pebble.CompactionGrantHandle) bool {
	e.begun.Add(1)
	return true
}

func TestCompactionsTakeTurnsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		share, stores := budget.NewCacheShare(budget.Compactions, compactionBytes), make([]eagerStore, 7)
		for i := range stores {
			e := &stores[i]
			e.memory, e.running = share, true
			e.Register(1, e)
			if granted, _ := e.TrySchedule(); granted {
				e.begun.Add(1)
			}
			synctest.Wait()
		}
		want := func(when, begun string) {
			t.Helper()
			synctest.Wait()
			got := ""
			for i := range stores {
				got += string('0' + stores[i].begun.Load())
			}
			if got != begun {
				t.Errorf("%s: the stores have begun %s compactions, want %s", when, got, begun)
			}
		}
		want("at first", "1100000") // The second has the overdraft.
		stores[0].Done()
		want("after one has ended", "1110000")
		stores[3].pause()
		stores[1].Done()
		want("after a paused store's turn", "1110100")
		time.Sleep(compactionTurn)
		want("when two hang", "1110111")
		stores[0].failing.Store(true)
		stores[0].Done()
		want("after a failure", "2110111")
		for i := range stores {
			stores[i].Unregister()
		}
		for _, i := range []int{2, 4, 5, 6} {
			stores[i].Done()
		}
		if share.Used() != 0 || share.Waiting() != 0 {
			t.Errorf("%d bytes are held and %d stores wait after all have closed", share.Used(), share.Waiting())
		}
	})
}
