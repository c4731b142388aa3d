package volume

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

// reclaimUntil is a Remote whose space is on its way back until that time.
type reclaimUntil time.Time

func (reclaimUntil) Reclaimable() int64 { return 0 }

func (r reclaimUntil) Coming(context.Context) (int64, bool) {
	return 0, time.Now().Before(time.Time(r))
}

// The segments that reclaim has opened give their space back 2 s after it, and a node that has refused is avoided for up to 2 s more.
func TestAdmittedWriteOutlastsRefusal(t *testing.T) {
	for _, reclaim := range []time.Duration{0, 1900 * time.Millisecond, 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			back := time.Now().Add(reclaim)
			v := mustOpen(t, newMemStore(1<<30, 1), Options{Pool: NewPool(reclaimUntil(back))})
			defer v.Abort()
			err := v.untilSpace(t.Context(), atoll.ErrNoSpace, func() error {
				if time.Since(back) < 4*time.Second {
					return atoll.ErrNoSpace
				}
				return nil
			})
			if err != nil {
				t.Errorf("after reclaim for %v: %v", reclaim, err)
			}
		})
	}
}

// Two half-finished compactions would fill the last reserve of a tiny disk, and neither could end.
func TestCompactionsFitIntoReserve(t *testing.T) {
	for total, want := range map[int64]time.Duration{32 << 20: time.Second, 1 << 30: 0} {
		synctest.Test(t, func(t *testing.T) {
			p, full := NewPool(nil), stockOf(medium.Room{Total: total, Segment: atoll.SegmentFor(total).Bytes()})
			time.AfterFunc(time.Second, p.takeCompaction(t.Context(), full))
			begun := time.Now()
			p.takeCompaction(t.Context(), full)()
			if waited := time.Since(begun); waited != want {
				t.Errorf("on a disk of %d MiB the second compaction waited %v, want %v", total>>20, waited, want)
			}
		})
	}
}

func TestWaitForSpaceEndsAtItsLimit(t *testing.T) {
	now := time.Now()
	h := hope{since: now.Add(-spaceWait - time.Second), coming: now} // Space has seemed to be on its way all the time.
	if h.more(&Volume{}, atoll.ErrNoSpace) {
		t.Errorf("a write waits for more than %v", spaceWait)
	}
}
