package volume

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

func TestLocateJoinsCompactedPages(t *testing.T) {
	seg, locs := atoll.SegmentID{Medium: 1, Ordinal: 2, Copyset: 3}, make([]atoll.Location, 64)
	for i := range 60 { // Every other block of segment 1 is in use, and the last pages are holes.
		locs[i] = atoll.Location(1<<32 | 2*i<<16)
	}
	packedBy := func(factor atoll.BlockNo) Locator {
		return func(_ atoll.Ordinal, block, n atoll.BlockNo) (medium.Extent, bool) {
			return medium.Extent{Segment: seg, Block: block / factor, Blocks: n}, true
		}
	}
	if _, ok := locateRuns(locs, packedBy(1)); ok {
		t.Error("scattered pages are located")
	}
	if found, _ := locateRuns(locs, packedBy(2)); !slices.Equal(found.Extents, []medium.Extent{{Segment: seg, Blocks: 60}, {Blocks: 4}}) {
		t.Errorf("compacted pages are at %+v", found.Extents)
	}
}
