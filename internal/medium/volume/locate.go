package volume

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// minLocatedRun is the least average length, in pages, of the runs that Locate reports. More scattered
// ranges are left to Read, which has the cache.
const minLocatedRun = 16

// Located says where a range of pages was stored at one moment. Blocks are never overwritten, so a later
// read of these places returns the contents of that moment, or fails.
type Located struct {
	Extents []medium.Extent // The extents cover the range in order. That of a hole has no segment.
	Checks  []uint16        // Each page has the check bits of its location.
}

// LocatedRun is a located range that begins at the byte At of the volume.
type LocatedRun struct {
	At int64
	Located
}

// Locator is medium.Medium.Locate, possibly with further conditions.
type Locator func(o atoll.Ordinal, block, n atoll.BlockNo) (medium.Extent, bool)

// Locate is a Read of whole pages that leaves fetching the data to another server. It returns false if the
// caller must use Read, which also reports any error.
func (v *Volume) Locate(ctx context.Context, off, n int64, locate Locator) (Located, bool) {
	era, pages := v.era.Load(), span(off, n)
	if v.check("locate", off, n, false) != nil || v.external != nil || n == 0 || (off|n)%atoll.BlockSize != 0 {
		return Located{}, false
	}
	// A page enters the map before it leaves memory, so memory comes first.
	if v.awaitCertain(ctx, pages) != nil || v.wb.holds(pages.from, uint64(pages.to-pages.from)) {
		return Located{}, false
	}
	locs := make([]atoll.Location, pages.to-pages.from)
	for i := 0; i < len(locs); i += readChunk {
		if v.pages.lookup(ctx, pages.from+pageNo(i), locs[i:min(i+readChunk, len(locs))]) != nil {
			return Located{}, false
		}
	}
	found, ok := locateRuns(locs, locate)
	if !ok || era != v.era.Load() || v.serving(ctx, "locate") != nil {
		return Located{}, false
	}
	v.stats.reads.Add(1)
	v.stats.readBytes.Add(n)
	return found, true
}

// locateRuns turns the map's locations into extents.
func locateRuns(locs []atoll.Location, locate Locator) (Located, bool) {
	found := Located{Checks: make([]uint16, len(locs))}
	for i, loc := range locs {
		found.Checks[i] = loc.Check()
	}
	for len(locs) > 0 {
		n := 1
		for n < len(locs) && (locs[0]|locs[n] == 0 || follows(locs[n-1], locs[n])) {
			n++
		}
		e, ok := medium.Extent{Blocks: atoll.BlockNo(n)}, true
		if locs[0] != 0 {
			e, ok = locate(locs[0].Ordinal(), locs[0].Block(), e.Blocks)
		}
		found.add(e)
		if !ok || len(found.Extents) > 1+len(found.Checks)/minLocatedRun {
			return Located{}, false
		}
		locs = locs[e.Blocks:]
	}
	return found, true
}

// add appends an extent, or extends the last one: compaction can make neighbours of scattered locations.
func (l *Located) add(e medium.Extent) {
	if n := len(l.Extents); n > 0 {
		if last := &l.Extents[n-1]; last.Segment == e.Segment && last.Block+last.Blocks == e.Block {
			last.Blocks += e.Blocks
			return
		}
	}
	l.Extents = append(l.Extents, e)
}

// Read fills p with the range that was located at off, and verifies every page. p has the range's length.
func (l Located) Read(ctx context.Context, nodes *stream.Nodes, p []byte, off int64) error {
	page, checks := uint64(off/atoll.BlockSize), l.Checks
	if len(l.Extents) == 1 {
		return readExtent(ctx, nodes, l.Extents[0], page, checks, p)
	}
	var g errgroup.Group
	g.SetLimit(readParallel)
	for _, e := range l.Extents {
		first, want, dst := page, checks[:e.Blocks], p[:e.Blocks.Bytes()]
		g.Go(func() error { return readExtent(ctx, nodes, e, first, want, dst) })
		page, checks, p = page+uint64(e.Blocks), checks[e.Blocks:], p[len(dst):]
	}
	return g.Wait()
}

func readExtent(ctx context.Context, nodes *stream.Nodes, e medium.Extent, page uint64, checks []uint16, dst []byte) error {
	if e.Segment == (atoll.SegmentID{}) {
		clear(dst)
		return nil
	}
	sums := make([]uint32, e.Blocks)
	if err := nodes.ReadNearest(ctx, e.Segment, e.Block, dst, sums); err != nil {
		return err
	}
	for i, sum := range sums {
		if checkBits(sum, e.Segment.Medium, page+uint64(i)) != checks[i] {
			return fmt.Errorf("page %d in segment %v is not the block that was written there: %w", page+uint64(i), e.Segment, atoll.ErrCorrupt)
		}
	}
	return nil
}
