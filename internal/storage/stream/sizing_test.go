package stream

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestSegmentSize(t *testing.T) {
	const usual, total = 2064, 2000 << 20 // Users leave 100 MiB, so 800 blocks may lie in a reserve.
	for name, c := range map[string]struct {
		need  demand
		free  int64
		size  atoll.BlockNo
		small bool
	}{
		"first":                  {demand{entry: 1, wanted: firstBlocks}, 1 << 30, firstBlocks, true},
		"nearly the usual size":  {demand{entry: 1, wanted: 1100}, 1 << 30, usual, false},
		"a quarter of the space": {demand{entry: 1, wanted: usual}, 16 << 20, 1024, false},
		"in the reserve":         {demand{entry: 1, wanted: usual}, -1 << 20, 800, true},
		"a quarter of the rest":  {demand{entry: 1, wanted: usual}, -96 << 20, 256, true},
		"the entry must fit":     {demand{entry: 512, wanted: firstBlocks}, 0, 515, true},
	} {
		size, small := segmentSize(c.need, usual, NodeSpace{Total: total, Free: c.free})
		if size != c.size || small != c.small {
			t.Errorf("%s: %d blocks, small %v; want %d, %v", name, size, small, c.size, c.small)
		}
	}
}
