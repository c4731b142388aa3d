package remote

import (
	"context"
	"fmt"
	"slices"
	"sort"

	"github.com/atollstore/atoll/internal/base/atoll"
)

type blockKey struct {
	run    runID
	number uint32
}

// dataIn returns the extents within the pages [from, to) that are in packs.
func (r *Reader) dataIn(ctx context.Context, from, to uint64) cursor {
	index := sliceCursor()
	for _, of := range slices.Backward(r.from.record.Runs) {
		index = overlay(index, r.runIn(ctx, of, from, to))
	}
	return index.withoutHoles()
}

// runIn returns a run's extents, cut to the pages [from, to).
func (r *Reader) runIn(ctx context.Context, of run, from, to uint64) cursor {
	var rest []extent
	return func() (_ extent, err error) {
		if len(rest) == 0 && from < to {
			if rest, err = r.seek(ctx, of, from); err != nil {
				return extent{}, err
			}
		}
		if len(rest) == 0 || rest[0].page >= to {
			from = to
			return extent{}, nil
		}
		e := rest[0]
		if e.page < from {
			e.cut(from - e.page)
		}
		rest, from = rest[1:], e.end()
		return e.cut(to - e.page), nil
	}
}

// seek returns the first extent of a run that ends after a page, and the rest of its block. A
// record does not say which pages a block covers, so this is a binary search of the blocks.
func (r *Reader) seek(ctx context.Context, of run, page uint64) ([]extent, error) {
	low, high := uint32(0), of.Blocks
	for low < high {
		middle := low + (high-low)/2
		end, err := r.blockEnd(ctx, of, middle)
		if err != nil {
			return nil, err
		}
		if end > page {
			high = middle
		} else {
			low = middle + 1
		}
	}
	if low == of.Blocks {
		return nil, nil
	}
	block, err := r.block(ctx, of, low)
	return block[sort.Search(len(block), func(i int) bool { return block[i].end() > page }):], err
}

func (r *Reader) blockEnd(ctx context.Context, of run, number uint32) (uint64, error) {
	key := blockKey{of.runID, number}
	if end, known := r.blockEnds.Load(key); known {
		return end.(uint64), nil
	}
	block, err := r.block(ctx, of, number)
	if err != nil {
		return 0, err
	}
	end := block[len(block)-1].end()
	r.blockEnds.Store(key, end)
	return end, nil
}

// block returns the extents of an index block. There is at least one.
func (r *Reader) block(ctx context.Context, of run, number uint32) ([]extent, error) {
	return cached(ctx, r.cache, blockKey{of.runID, number}, func() ([]extent, int, error) {
		m, expected := r.from.id.medium, int(min(of.Extents, blockExtents))
		body, err := r.remote.readBlock(ctx, m, of, number)
		if err != nil {
			return nil, 0, err
		}
		block, d := make([]extent, 0, expected), extentDecoder{data: body}
		for d.more() && len(block) < blockExtents {
			block = append(block, d.next())
		}
		if d.bad || d.more() || len(block) == 0 || slices.ContainsFunc(block, extent.unsent) {
			name := m.blockName(of.runID, number)
			return nil, 0, asDamage(fmt.Errorf("read %s: malformed extent: %w", name, atoll.ErrCorrupt), m.runDamage(of.runID))
		}
		return block, cap(block) * extentBytes, nil
	})
}
