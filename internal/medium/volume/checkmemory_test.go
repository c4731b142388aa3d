package volume

import (
	"errors"
	"runtime"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

func TestCheckOfManySegmentsStaysSmall(t *testing.T) {
	const segments = 50_000
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	c := newChecker(&Volume{base: 1}, new(budget.Claim))
	for o := range atoll.Ordinal(segments) {
		if err := c.use(atoll.MakeLocation(o+1, 7, 0), 1, "page", 0); err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 128<<20 || c.found.count(segments) != 1 {
		t.Errorf("the check allocates %d bytes, and counts %d blocks in the last segment", bytes, c.found.count(segments))
	}
	if err := c.use(atoll.MakeLocation(1, 7, 0), 1, "page", 1); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("a block is used twice: %v", err)
	}
}

func TestCheckFindsSharedBlockUnderLoad(t *testing.T) {
	share := budget.New(budget.MinMemory).Share(budget.Checks)
	others, own := share.Claim(), share.Claim()
	others.Set(share.Limit())
	c, loc := newChecker(&Volume{base: 1}, &own), atoll.MakeLocation(1, 7, 0)
	no(t, c.use(loc, 1, "page", 0))
	if err := c.use(loc, 1, "page", 1); !errors.Is(err, atoll.ErrCorrupt) || own.Held() != checkBytes+bitmapBytes {
		t.Errorf("a block is used twice, and the check has claimed %d bytes: %v", own.Held(), err)
	}
}
