package volume

import (
	"context"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// SameBlocks sets same[i] if page first+i is stored in the same block as page otherFirst+i of other, which is another
// state of the same medium. Such pages have equal contents. It reads map leaves and no data.
func (v *Volume) SameBlocks(ctx context.Context, first int64, other *Volume, otherFirst int64, same []bool) error {
	clear(same)
	if v.id != other.id || v.external != nil || other.external != nil {
		return nil
	}
	var mine, theirs [64]atoll.Location
	for len(same) > 0 {
		n := min(len(same), len(mine))
		if err := v.storedAt(ctx, pageNo(first), mine[:n]); err != nil {
			return err
		}
		if err := other.storedAt(ctx, pageNo(otherFirst), theirs[:n]); err != nil {
			return err
		}
		for i := range n {
			same[i] = mine[i] == theirs[i] && mine[i] != elsewhere
		}
		same, first, otherFirst = same[n:], first+int64(n), otherFirst+int64(n)
	}
	return nil
}

// storedAt fills locs with the locations of the pages from first on. A page in the write cache is elsewhere.
func (v *Volume) storedAt(ctx context.Context, first pageNo, locs []atoll.Location) error {
	if err := v.check("compare", int64(first)*atoll.BlockSize, int64(len(locs))*atoll.BlockSize, false); err != nil {
		return err
	}
	if err := v.awaitCertain(ctx, pageRange{first, first + pageNo(len(locs))}); err != nil {
		return err
	}
	var cached []int // A page enters the map before it leaves memory, so memory comes first.
	if v.wb.holds(first, uint64(len(locs))) {
		for i := range locs {
			if v.wb.holds(first+pageNo(i), 1) {
				cached = append(cached, i)
			}
		}
	}
	if err := v.pages.lookup(ctx, first, locs); err != nil {
		return err
	}
	for _, i := range cached {
		locs[i] = elsewhere
	}
	return nil
}
