package medium

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestPlanReads(t *testing.T) {
	at := func(id atoll.MediumID, block, blocks atoll.BlockNo) extent {
		return extent{from: body{seg: atoll.SegmentID{Medium: id, Ordinal: 1}}, at: block, blocks: blocks}
	}
	for name, c := range map[string]struct {
		extents []extent
		want    []int
	}{
		"small gaps, out of order": {[]extent{at(1, 11, 1), at(1, 1, 2), at(1, 12, 3)}, []int{3}},
		"a large gap":              {[]extent{at(1, 1, 2), at(1, 12, 1)}, []int{1, 1}},
		"another medium":           {[]extent{at(1, 1, 1), at(2, 2, 1), at(1, 3, 1)}, []int{2, 1}},
		"a long extent":            {[]extent{at(1, 1, 1), at(1, 3, 64), at(1, 68, 1)}, []int{1, 1, 1}},
		"a full buffer":            {[]extent{at(1, 0, 60), at(1, 61, 60), at(1, 122, 7)}, []int{2, 1}},
	} {
		var got []int
		for _, read := range planReads(c.extents) {
			got = append(got, len(read))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: reads have %v extents, want %v", name, got, c.want)
		}
	}
}
