package maintenance

import (
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestOldestIsPurgedEarly(t *testing.T) {
	now := time.Now()
	old := map[atoll.MediumID]catalog.Trash{}
	for hours := range 3 {
		old[atoll.MediumID(hours+1)] = catalog.Trash{Removed: now.Add(-time.Duration(hours) * time.Hour), Expires: now.Add(time.Hour)}
	}
	for early, want := range map[bool][]atoll.MediumID{false: nil, true: {3}} {
		if got := new(Scarcity).toPurge(old, now, early); !slices.Equal(got, want) {
			t.Errorf("early %v: purged %v", early, got)
		}
	}
	c := Scarcity{unknown: map[atoll.MediumID]time.Time{3: now.Add(protectionRetry)}}
	got := append(c.toPurge(old, now, true), c.toPurge(old, now.Add(protectionRetry), true)...)
	if !slices.Equal(got, []atoll.MediumID{2, 3}) {
		t.Errorf("while the protection of the oldest is unknown, and later: purged %v", got)
	}
}

// Space counts as scarce only after a while, and only if nothing is being deleted, because nodes report freed space
// late.
func TestScarcity(t *testing.T) {
	var c Scarcity
	now := time.Now()
	for i, step := range []struct {
		after    time.Duration
		used     float64
		deleting bool
		want     bool
	}{
		{0, 0.75, false, false}, {time.Hour, 0.95, false, false}, {9 * time.Second, 0.94, false, false}, {time.Second, 0.94, false, true},
		{time.Second, 0.99, true, false},  // The first deletion is in progress.
		{time.Second, 0.95, false, false}, // The deletion is done, but the nodes have not reported it.
		{time.Second, 0.75, false, false}, {9 * time.Second, 0.95, false, false}, {time.Second, 0.93, false, false},
		{time.Second, 0.95, false, false}, {10 * time.Second, 0.95, false, true},
	} {
		now = now.Add(step.after)
		if got := c.lasts(now, step.used, step.deleting); got != step.want {
			t.Errorf("step %d, %+v: %v", i, step, got)
		}
	}
}
