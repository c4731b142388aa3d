package remote

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxLostObjects bounds the damaged objects that a salvage tracks.
const maxLostObjects = 50_000

// Salvage is Restore for a copy that may be damaged. It writes every page that is intact, and then
// calls lost for the other ranges, in ascending order. It never writes an older version of a page.
// It cannot be resumed, and fails with ErrCorrupt if the copy's reference is unreadable.
func (r *Remote) Salvage(ctx context.Context, id string, dst Sink, progress func(Progress), lost func(off, n int64)) error {
	c, err := r.loadCopy(ctx, id)
	if err != nil {
		return err
	}
	s := &salvager{Remote: r, from: c, lostBlocks: map[string]bool{}, packs: map[packID]*slotSet{}, found: markers{}}
	job := &restorer{Remote: r, from: c, dst: dst, progress: &meter{report: progress}, salvager: s}
	if err = job.run(ctx, 0); err == nil && len(s.found) > 0 {
		err = s.report(ctx, lost)
	}
	if err == nil && len(s.found) > 0 {
		err = r.noteDamage(ctx, c.id, slices.Collect(maps.Keys(s.found))...)
	}
	if err != nil {
		return fmt.Errorf("restore copy %s: %w", id, err)
	}
	return nil
}

// salvager records what a restore has skipped.
type salvager struct {
	*Remote
	from storedCopy
	// lostBlocks has the lost index blocks. They are not read again, so that the report omits no page
	// that an earlier pass has skipped.
	lostBlocks map[string]bool

	mu    sync.Mutex // mu guards the next fields while packs are read.
	packs map[packID]*slotSet
	found markers
}

// index returns the copy's extents other than holes. Pages whose location is lost are unsent.
func (s *salvager) index(ctx context.Context) cursor {
	index := sliceCursor()
	for _, of := range slices.Backward(s.from.record.Runs) {
		index = overlay(index, s.extents(ctx, of))
	}
	return index.withoutHoles()
}

// extents reads a run. A lost block may have replaced any page between its neighbors, so all of
// those are lost.
func (s *salvager) extents(ctx context.Context, of run) cursor {
	m, skipped := s.from.id.medium, false
	read := decodeRun(m, of, func(block uint32) ([]byte, error) {
		name := m.blockName(of.runID, block)
		if !s.lostBlocks[name] {
			if body, err := s.readBlock(ctx, m, of, block); damageOf(err) == nil {
				return body, err
			}
		}
		s.lostBlocks[name], s.found[m.runDamage(of.runID)], skipped = true, true, true
		return nil, s.checkLimit()
	})
	var next extent
	var end uint64
	return func() (_ extent, err error) {
		if next.count == 0 {
			if next, err = read(); err != nil {
				return extent{}, err
			}
		}
		until := uint64(s.from.record.Size / PageSize)
		if next.count > 0 {
			until = min(until, next.page)
		}
		gap := skipped && end < until
		skipped = false
		if gap {
			return extent{page: end, count: until - end, pack: unsentPack()}, nil
		}
		end = next.end()
		return next.cut(next.count), nil
	}
}

// skipPages records the slots of a pack that could not be read.
func (s *salvager) skipPages(id packID, slots slotSet) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if before := s.packs[id]; before != nil { // Several batches may need one pack.
		for i := range slots {
			slots[i] |= before[i]
		}
	}
	s.packs[id], s.found[s.from.id.medium.packDamage(id)] = &slots, true
	return s.checkLimit()
}

func (s *salvager) checkLimit() error {
	if len(s.packs)+len(s.lostBlocks) > maxLostObjects {
		return fmt.Errorf("over %d of its objects are lost: %w", maxLostObjects, atoll.ErrCorrupt)
	}
	return nil
}

// report passes the skipped pages to lost, and joins adjacent ones.
func (s *salvager) report(ctx context.Context, lost func(off, n int64)) error {
	var pending extent
	flush := func() {
		if pending.count > 0 {
			lost(int64(pending.page)*PageSize, pending.bytes())
		}
	}
	add := func(page, count uint64) {
		if e := (extent{page: page, count: count}); !pending.extend(e) {
			flush()
			pending = e
		}
	}
	defer flush()
	return s.index(ctx).each(func(e extent) error {
		if e.unsent() {
			add(e.page, e.count)
		} else if slots := s.packs[e.pack.packID]; slots != nil {
			for i := range e.count {
				if slots.has(e.slot + i) {
					add(e.page+i, 1)
				}
			}
		}
		return nil
	})
}
