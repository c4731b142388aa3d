package volume

import (
	"context"
	"errors"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// gatherRun is the number of pages from which even a single run is gathered, because reordering may have split it.
const gatherRun = 8

// gatherer is a Reader that can join the reads of scattered blocks, as medium.Medium and medium.View do.
type gatherer interface {
	Gather(ctx context.Context, locs []atoll.Location, dst []byte, sums []uint32) (extents int, err error)
}

// gathererOf returns nil if s cannot gather.
func gathererOf(s Reader) gatherer {
	if view, ok := s.(viewStore); ok {
		s = view.ViewStore
	}
	g, _ := s.(gatherer)
	return g
}

// gatherRuns is gather for the pages of runs.
func (v *Volume) gatherRuns(ctx context.Context, p pageNo, dst []byte, locs []atoll.Location, runs []readRun) (done bool, err error) {
	oneShortRun := len(runs) == 1 && runs[0].to-runs[0].from < gatherRun
	if v.gatherer == nil || len(runs) == 0 || oneShortRun {
		return false, nil
	}
	wanted := make([]atoll.Location, len(locs))
	for _, r := range runs {
		copy(wanted[r.from:r.to], locs[r.from:])
	}
	return v.gather(ctx, p, dst, wanted)
}

// gatherAhead gathers the pages that are not cached, and sets the others' locations to 0. It reports success.
func (v *Volume) gatherAhead(ctx context.Context, p pageNo, dst []byte, locs []atoll.Location) bool {
	if v.gatherer == nil {
		return false
	}
	var pages int64
	for i, loc := range locs {
		if loc == 0 || v.cache.has(v.key(loc)) {
			locs[i] = 0
		} else {
			pages++
		}
	}
	if done, err := v.gather(ctx, p, dst, locs); !done || err != nil {
		return false
	}
	v.stats.ahead.Add(pages)
	return true
}

// gather is readLog for pages anywhere in the log, and skips those whose location is 0. If it is not done, a block
// has moved, is damaged or is unreachable, and the caller reads run by run, which also reloads a stale manifest.
func (v *Volume) gather(ctx context.Context, p pageNo, dst []byte, locs []atoll.Location) (done bool, err error) {
	if !slices.ContainsFunc(locs, func(loc atoll.Location) bool { return loc != 0 }) {
		return true, nil
	}
	sums := v.sums.Get().(*[fan]uint32)
	defer v.sums.Put(sums)
	extents, err := v.gatherer.Gather(ctx, locs, dst, sums[:len(locs)])
	if err != nil {
		return !moved(err) && !errors.Is(err, atoll.ErrUnavailable), err
	}
	pages, scattered := 0, fragmented(extents, len(locs))
	for i, loc := range locs {
		if loc == 0 {
			continue
		}
		if checkBits(sums[i], v.pages.owner(loc), uint64(p)+uint64(i)) != loc.Check() {
			return false, nil
		}
		pages++
		if len(locs) < aheadBig || scattered {
			v.cache.add(v.key(loc), dst[i*atoll.BlockSize:][:atoll.BlockSize], false)
		}
	}
	v.stats.blocksRead.Add(int64(pages))
	if len(locs) >= scanPages && scattered && v.reorderable() {
		v.scans.note(p, pages)
	}
	return true, nil
}
