package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

const (
	// A pass empties at most passSources segments and fills at most passSegments. Compacting one of the new segments
	// later rewrites the remaps of all sources, so these limits bound that cost too.
	passSources  = 128
	passSegments = 32
	// runMemory is the memory that a pass needs for each run, at its peak.
	runMemory = 128
	// A pass leaves passReserves times as much space free as reclaim wants.
	passReserves = 2
)

// Reorder runs one pass of compaction that puts the pages of fragmented leaves in order; leaf n is the nth 2 MiB of the
// volume. No location changes, and so no version or diff does. It returns how many of the leaves it is done with, and about
// how many bytes it has set out to copy: at most limit, and less if space or memory is short. It leaves coded volumes, those
// being encrypted, file systems and databases alone.
func (v *Volume) Reorder(ctx context.Context, leaves []uint32, limit int64) (done int, cost int64, err error) {
	if err := v.check("reorder", 0, 0, true); err != nil {
		return 0, 0, err
	}
	m, ok := v.store.(onMedium)
	if !ok || !v.reorderable() {
		return len(leaves), 0, nil
	}
	space := m.Room()
	largest := min(passSegments*space.Segment, v.mapMemory()/runMemory*atoll.BlockSize)
	limit = min(limit, largest)
	for limit > 0 && !canSpare(space, 2*limit) {
		limit /= 2
	}
	if limit < space.Segment {
		return 0, 0, nil
	}
	p, err := v.planPass(ctx, m.Medium, leaves, limit, limit == largest)
	if err == nil && len(p.sources) > 0 {
		err = v.runPass(ctx, m.Medium, p)
	}
	if err != nil {
		return 0, p.bytes, fmt.Errorf("reorder volume %v: %w", v.id, err)
	}
	return p.leaves, p.bytes, nil
}

func (v *Volume) reorderable() bool {
	rec := v.store.Info()
	return !v.opts.ReadOnly && rec.Kind == catalog.KindVolume && rec.Policy.SealedCode().Data == 0 && !(rec.Encrypted() && rec.Plaintext)
}

// canSpare reports whether space stays plentiful with so many bytes less.
func canSpare(space medium.Room, bytes int64) bool {
	space.Free -= bytes
	return stockOf(space).part >= passReserves
}

// pass is a set of segments that are emptied together.
type pass struct {
	sources []medium.Victim
	bytes   int64 // bytes estimates what is live in the sources.
	leaves  int   // The sources cover this many of the given leaves.
}

// add adds those of the segments that are movable, and reports whether all of them fit.
func (p *pass) add(segments []atoll.Ordinal, movable map[atoll.Ordinal]medium.Victim, limit int64) bool {
	for _, o := range segments {
		if s, ok := movable[o]; ok && !s.Compressed {
			if len(p.sources) == passSources || p.bytes+s.Live.Bytes() > limit {
				return false
			}
			p.sources, p.bytes = append(p.sources, s), p.bytes+s.Live.Bytes()
			delete(movable, o)
		}
	}
	return true
}

// planPass picks the segments of one fragmented leaf after the other. If a leaf has too many for the largest pass, that merges
// some of them, and a later one finds fewer.
func (v *Volume) planPass(ctx context.Context, m *medium.Medium, leaves []uint32, limit int64, largest bool) (p pass, err error) {
	var movable map[atoll.Ordinal]medium.Victim
	for _, li := range leaves {
		segments, err := v.fragments(ctx, m, li)
		if err == nil && len(segments) > 0 && movable == nil {
			err = v.sealAndCheckpoint(ctx, m)
			movable = m.Movable()
		}
		if err != nil {
			return pass{}, err
		}
		if before := p; !p.add(segments, movable, limit) {
			if len(before.sources) > 0 || len(p.sources) < 2 || !largest {
				return before, nil
			}
			break
		}
		p.leaves++
	}
	return p, nil
}

// fragments returns the segments with the pages of a leaf, or none if it is not fragmented.
func (v *Volume) fragments(ctx context.Context, m *medium.Medium, li uint32) ([]atoll.Ordinal, error) {
	first, end := pageNo(li)<<leafBits, pageNo(v.Size()/atoll.BlockSize)
	locs := make([]atoll.Location, min(fan, end-min(first, end)))
	if err := v.pages.lookup(ctx, first, locs); err != nil {
		return nil, err
	}
	seeks, err := m.Seeks(ctx, locs)
	if err != nil || !fragmented(len(seeks), len(locs)) {
		return nil, err
	}
	return seeks, nil
}

func (v *Volume) runPass(ctx context.Context, m *medium.Medium, p pass) error {
	from, release := v.reclaim.claim(p.sources)
	defer release()
	v.reclaim.working.Add(1)
	defer v.reclaim.working.Add(-1)
	if share := v.opts.Memory.Share(budget.Maps); share != nil {
		part := share.Join(nil)
		defer part.Leave()
		part.Set(p.bytes / atoll.BlockSize * runMemory)
	}
	begun := time.Now()
	_, err := v.compactWith(qos.WithPacer(ctx, passPacer{v}), from, func(ctx context.Context, cargo []medium.Cargo) error {
		runs, err := v.sortRuns(ctx, cargo)
		if err != nil {
			return err
		}
		return m.Reorder(ctx, from, runs, kindData)
	})
	if err != nil {
		v.forceCheckpoint() // It drops what was copied.
		return err
	}
	v.log.InfoContext(ctx, "pages reordered", "segments", len(from), "len", p.bytes, "dur", time.Since(begun))
	return nil
}

// passPacer paces a pass as background work, and ends it when space gets short.
type passPacer struct{ v *Volume }

func (p passPacer) Wait(ctx context.Context, bytes int) error {
	if !canSpare(p.v.store.Room(), int64(bytes)) {
		return fmt.Errorf("writers need the free space: %w", atoll.ErrNoSpace)
	}
	return p.v.opts.Background.Wait(ctx, bytes)
}

// sortRuns takes the runs out of cargo and returns them: first the current pages by number, then the rest as it lay.
// What changes meanwhile affects only the order.
func (v *Volume) sortRuns(ctx context.Context, cargo []medium.Cargo) ([]medium.Run, error) {
	var current, rest []medium.Run
	var locs [atoll.MaxBatchBlocks]atoll.Location
	for i := range cargo {
		for _, r := range cargo[i].Live {
			if r.Kind != kindData {
				rest = append(rest, r)
				continue
			}
			if err := v.pages.lookup(ctx, pageNo(r.Key), locs[:r.Blocks]); err != nil {
				return nil, err
			}
			current, rest = splitRun(r, locs[:r.Blocks], current, rest)
		}
		cargo[i].Live = nil
	}
	slices.SortFunc(current, func(a, b medium.Run) int { return cmp.Compare(a.Key, b.Key) })
	return append(current, rest...), nil
}

// splitRun appends the parts of r that the map names in locs to current, and the others to rest.
func splitRun(r medium.Run, locs []atoll.Location, current, rest []medium.Run) (_, _ []medium.Run) {
	mapped := func(i atoll.BlockNo) bool { return locs[i].Ordinal() == r.Ordinal && locs[i].Block() == r.Block+i }
	for i := atoll.BlockNo(0); i < r.Blocks; {
		j := i + 1
		for j < r.Blocks && mapped(j) == mapped(i) && (r.Key+uint64(j))%medium.ReorderBlocks != 0 {
			j++
		}
		part := r
		part.Key, part.Block, part.Blocks = r.Key+uint64(i), r.Block+i, j-i
		if mapped(i) {
			current = append(current, part)
		} else {
			rest = append(rest, part)
		}
		i = j
	}
	return current, rest
}
