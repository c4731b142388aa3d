package pebblefs

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble frees deleted records when later writes happen to compact them, which in an idle
// or full store is never. So the index flushes and compacts for that purpose alone.

const (
	// Reclaim begins reclaimQuiet after the last deletion, but reclaimDelay after the first
	// at the latest; when space is short, immediately.
	reclaimQuiet = 2 * time.Second
	reclaimDelay = 20 * time.Second
	// Garbage is compacted once it reaches both minGarbage bytes and 1/garbageShare of the store. The Short
	// values apply while less than shortBytes are free.
	minGarbage, garbageShare           = 1 << 20, 10
	minGarbageShort, garbageShareShort = 64 << 10, 100
	shortBytes                         = 8 << 20
	// One step compacts a quarter of the free space, within these bounds.
	minStep, maxStep = 4 << 20, 256 << 20
)

// reclaimer decides when to compact garbage away. The upkeep goroutine owns its non-atomic fields.
type reclaimer struct {
	deleted atomic.Int64 // deleted counts the bytes ever reported to Deleted.
	ticking atomic.Bool  // The background loop will check deleted without being woken.
	done    chan pass    // done delivers the running pass, and is nil if none runs.

	seen      int64     // seen is the value of deleted at the last round.
	flushed   int64     // flushed is its value at the last pass.
	compacted int64     // compacted is its value at the last pass that compacted.
	floor     int64     // floor is what Pebble estimated as garbage after that pass.
	first     time.Time // first is when a pass became necessary, or zero.
	last      time.Time // last is when deleted last changed.
	ended     time.Time // ended is when the last pass ended.
	took      time.Duration
	failed    bool  // The last pass failed.
	flushes   int64 // flushes is Pebble's flush count at the last round that needed no pass.
	freeing   int64 // freeing is the estimate that planReclaim repeats while a pass runs.
}

// pass is one run of reclaim.
type pass struct {
	compact bool  // If false, the pass only flushes, so that Pebble can estimate the garbage.
	deleted int64 // This is reclaimer.deleted at the start of the pass.
	begun   time.Time
	err     error
}

// Deleted reports that commits have deleted about n bytes, which the index then frees
// within a minute. Without it, garbage is noticed only once its deletion is flushed.
func (x *Index) Deleted(n int64) {
	r := &x.upkeep.reclaim
	if n <= 0 {
		return
	}
	// The goroutine is woken once every minGarbageShort bytes, not for each small deletion.
	if sum := r.deleted.Add(n); sum/minGarbageShort != (sum-n)/minGarbageShort && !r.ticking.Load() {
		x.upkeep.wake()
	}
}

// planReclaim starts a pass if one is due. It returns the bytes that reclaim will free if
// space gets short, and whether it wants to be called again without an event.
func (x *Index) planReclaim(m *pebble.Metrics) (freeing int64, again bool) {
	u, r, now := &x.upkeep, &x.upkeep.reclaim, time.Now()
	r.ticking.Store(false)
	defer func() { r.ticking.Store(again) }()
	estimate := int64(m.Table.Garbage.PointDeletionsBytesEstimate + m.Table.Garbage.RangeDeletionsBytesEstimate)
	if r.done != nil && !r.collect(estimate) {
		return r.freeing, true
	}
	deleted := r.deleted.Load()
	if deleted != r.seen {
		r.seen, r.last = deleted, now
	}
	r.floor = min(r.floor, estimate)
	total := int64(m.WAL.Size)
	for _, level := range m.Levels {
		total += level.TablesSize
	}
	// Pebble's estimate knows nothing of records that lie in the log or in level 0.
	garbage := min(max(estimate-r.floor, min(deleted-r.compacted, int64(m.WAL.Size)+m.Levels[0].TablesSize)), total)
	freeing = min(max(garbage, deleted-r.flushed), total)
	if freeing < max(minGarbageShort, total/garbageShareShort) {
		freeing = 0
	}
	short := x.fs != nil && !x.fs.vol.HasSpace(shortBytes)
	p := pass{deleted: deleted, begun: now, compact: garbage >= max(minGarbage, total/garbageShare) || short && freeing > 0}
	if !p.compact && deleted-r.flushed < minGarbage {
		r.first = time.Time{}
		flushed := r.flushes != m.Flush.Count // Estimates for new tables come later, without an event.
		r.flushes = m.Flush.Count
		return freeing, freeing > 0 || flushed || m.Table.PendingStatsCollectionCount > 0
	}
	if r.first.IsZero() {
		r.first = now
	}
	due := now.Sub(r.last) >= reclaimQuiet || now.Sub(r.first) >= reclaimDelay
	rested := now.Sub(r.ended) >= min(4*r.took, reclaimDelay)
	wanted := short || due && rested
	if wanted && now.Sub(r.ended) >= upkeepTick && now.UnixNano() >= u.retryAt.Load() {
		done := make(chan pass, 1)
		r.first, r.done = time.Time{}, done
		u.wg.Go(func() {
			p.err = x.runPass(u.ctx, p.compact)
			done <- p
			u.wake()
		})
	}
	if r.failed {
		freeing = 0 // Writers must not wait for space that may never come.
	}
	r.freeing = freeing
	return freeing, true
}

// collect takes the result of the running pass, and reports whether it has ended.
func (r *reclaimer) collect(estimate int64) bool {
	select {
	case p := <-r.done:
		r.done, r.ended, r.took, r.failed = nil, time.Now(), time.Since(p.begun), p.err != nil
		if p.err == nil {
			r.flushed = p.deleted
		}
		if p.err == nil && p.compact {
			r.compacted, r.floor = p.deleted, estimate
		}
		return true
	default:
		return false
	}
}

// runPass flushes, and with compact pushes all deletions to the last level.
func (x *Index) runPass(ctx context.Context, compact bool) error {
	if err := x.Prepare(); err != nil {
		return err
	}
	flushed, err := x.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
	case <-ctx.Done():
		return ctx.Err()
	}
	if !compact {
		return nil
	}
	levels, err := x.SSTables(pebble.WithProperties())
	if err != nil {
		return err
	}
	step := int64(maxStep)
	if x.fs != nil {
		for step > minStep && !x.fs.vol.HasSpace(4*step) {
			step /= 2
		}
	}
	for _, r := range steps(levels, step) {
		if err := x.Compact(ctx, r.Start, r.End, true); err != nil {
			return err
		}
	}
	return nil
}

// steps returns key ranges that cover all tables with deletions above the last level, cut
// so that each has about step bytes of that level.
func steps(levels [][]pebble.SSTableInfo, step int64) (list []pebble.KeyRange) {
	var spans []pebble.KeyRange
	for _, tables := range levels[:len(levels)-1] {
		for _, t := range tables {
			if t.Properties.NumDeletions > 0 {
				spans = append(spans, pebble.KeyRange{Start: t.Smallest.UserKey, End: append(slices.Clone(t.Largest.UserKey), 0)})
			}
		}
	}
	slices.SortFunc(spans, func(a, b pebble.KeyRange) int { return bytes.Compare(a.Start, b.Start) })
	for i := 0; i < len(spans); {
		r := spans[i]
		for i++; i < len(spans) && bytes.Compare(spans[i].Start, r.End) <= 0; i++ {
			if bytes.Compare(spans[i].End, r.End) > 0 {
				r.End = spans[i].End
			}
		}
		size := int64(0)
		for _, t := range levels[len(levels)-1] {
			if cut := t.Largest.UserKey; bytes.Compare(r.Start, cut) < 0 && bytes.Compare(cut, r.End) < 0 {
				size += int64(t.Size)
				if size >= step {
					list = append(list, pebble.KeyRange{Start: r.Start, End: cut})
					r.Start, size = cut, 0
				}
			}
		}
		list = append(list, r)
	}
	return list
}
