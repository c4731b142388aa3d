package volume

import (
	"errors"
	"runtime"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestCheckOfManySegmentsStaysSmall(t *testing.T) {
	const segments = 50_000
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	c := newChecker(&Volume{base: 1})
	for o := range atoll.Ordinal(segments) {
		if err := c.use(atoll.MakeLocation(o+1, 7, 0), 1, "page", 0); err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 128<<20 || c.seen[segments].blocks != 1 {
		t.Errorf("the check allocates %d bytes, and counts %d blocks in the last segment", bytes, c.seen[segments].blocks)
	}
	if err := c.use(atoll.MakeLocation(1, 7, 0), 1, "page", 1); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("a block is used twice: %v", err)
	}
}
