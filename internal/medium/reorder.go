package medium

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

const (
	// ReorderBlocks is the usual size of Reorder's batches. They end at multiples of it among the keys where they can,
	// so that an aligned read meets no batch header.
	ReorderBlocks = 256
	// reorderBatches bounds the batches that Reorder reads and writes at once.
	reorderBatches = 4
)

// SealOpen seals the open segments, so that they can be compacted after the next checkpoint.
func (m *Medium) SealOpen(ctx context.Context) error {
	next := m.own.head().Next
	return m.sealAll(ctx, func(u catalog.Unsealed) bool { return u.Seg.Ordinal < next })
}

// Movable returns the segments that can be compacted, each with an estimate of its live blocks.
func (m *Medium) Movable() map[atoll.Ordinal]Victim {
	usual := m.usual()
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[atoll.Ordinal]Victim{}
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		if v, ok := m.judge(o, s, usual); ok {
			all[o] = v
		}
	})
	return all
}

// Seeks returns the target segment of each seek that reading the blocks in order would take. It skips the locations
// that are 0, and the blocks of ancestors.
func (m *Medium) Seeks(ctx context.Context, locs []atoll.Location) (targets []atoll.Ordinal, err error) {
	own := slices.DeleteFunc(slices.Clone(locs), func(loc atoll.Location) bool { return loc.Ordinal() < m.base() })
	var last extent
	err = eachExtent(ctx, m, own, func(e extent, _ crypt.Segment) {
		if e.from.seg != last.from.seg || e.at < last.end() || e.at-last.end() > gatherGap {
			targets = append(targets, e.from.seg.Ordinal)
		}
		last = e
	})
	return targets, err
}

// RemapBytes returns about how much memory the runs of all long remaps would take. Reorder adds one for each Run.
func (m *Medium) RemapBytes() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	runs := (m.table.remapBlocks - int64(m.table.remaps)) * atoll.BlockSize / remapRunSize
	return runs * (remapRunSize + 4)
}

// Reorder is Move for several segments with one manifest, and writes the runs in the given order. They must not overlap.
// The keys of the kind paged count blocks, and runs of it whose keys continue each other become one record.
func (m *Medium) Reorder(ctx context.Context, from []atoll.Ordinal, live []Run, paged segment.Kind) error {
	if err := m.check(); err != nil {
		return err
	}
	if err := acquire(ctx, m.copies); err != nil {
		return fmt.Errorf("reorder medium %v: %w", m.id, err)
	}
	defer func() { <-m.copies }()
	defer m.beginMove()()
	r := &reordering{m: m, from: from, paged: paged, moves: map[atoll.Ordinal][]move{}}
	err := r.copy(ctx, live)
	if err == nil {
		err = r.commit(ctx)
	}
	if err != nil {
		return fmt.Errorf("reorder %d segments of medium %v: %w", len(from), m.id, m.note(err))
	}
	m.copied.Add(r.bytes)
	m.metrics.moved(r.bytes)
	return nil
}

// reordering is one call of Reorder.
type reordering struct {
	m     *Medium
	from  []atoll.Ordinal
	paged segment.Kind

	mu    sync.Mutex // mu guards the fields below during the copy.
	moves map[atoll.Ordinal][]move
	bytes int64
}

func (r *reordering) checkSources() error {
	for _, o := range r.from {
		if _, _, err := r.m.victim(o); err != nil {
			return err
		}
	}
	return nil
}

func (r *reordering) copy(ctx context.Context, live []Run) error {
	if err := r.checkSources(); err != nil {
		return err
	}
	for _, o := range r.from {
		if err := r.m.prefetchRemapsIn(ctx, o); err != nil {
			return err
		}
	}
	for _, run := range live {
		if run.Blocks == 0 || run.Blocks > atoll.MaxBatchBlocks || run.Kind < FirstKind {
			return fmt.Errorf("run %+v: %w", run, atoll.ErrInvalid)
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(reorderBatches)
	for limit := min(ReorderBlocks, r.m.usual()/2); len(live) > 0; {
		records, n := packRuns(live, r.paged, limit)
		runs := live[:n]
		live = live[n:]
		g.Go(func() error { return r.copyBatch(ctx, records, runs) })
	}
	return g.Wait()
}

// packRuns returns the records of the next batch, and the number of runs in them. Only a single run may exceed limit.
func packRuns(runs []Run, paged segment.Kind, limit atoll.BlockNo) (records []segment.Record, n int) {
	for blocks := atoll.BlockNo(0); n < len(runs); n++ {
		r := runs[n]
		aligned := r.Kind == paged && r.Key%ReorderBlocks == 0
		blocks += r.Blocks
		full := blocks > limit || !segment.Fits(len(records)+1, int(blocks))
		if n > 0 && (aligned || full) {
			break
		}
		if n > 0 && r.Kind == paged {
			if last := &records[len(records)-1]; last.Kind == paged && last.Aux == r.Aux && last.Key+uint64(last.Blocks) == r.Key {
				last.Blocks += uint16(r.Blocks)
				continue
			}
		}
		records = append(records, segment.Record{Kind: r.Kind, Blocks: uint16(r.Blocks), Key: r.Key, Aux: r.Aux})
	}
	return records, n
}

func (r *reordering) copyBatch(ctx context.Context, records []segment.Record, runs []Run) error {
	buf, err := r.read(ctx, runs)
	defer buf.Release()
	if err != nil {
		return err
	}
	e, p := &stream.Entry{Verbatim: true}, buf.Bytes() // Blocks keep the key stream of their first place.
	for _, rec := range records {
		n := int(rec.Blocks) * atoll.BlockSize
		e.Add(rec, buf, p[:n])
		p = p[n:]
	}
	if err := r.m.appendEntry(ctx, catalog.Bulk, e); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	at := e.Block(0)
	for _, run := range runs {
		r.moves[run.Ordinal] = append(r.moves[run.Ordinal], move{run.Block, run.Blocks, e.Seg().Ordinal, at})
		at += run.Blocks
		r.bytes += run.Blocks.Bytes()
	}
	return nil
}

// read returns the stored bytes of runs. The caller releases the buffer, also after an error.
func (r *reordering) read(ctx context.Context, runs []Run) (*host.Buffer, error) {
	if err := ctx.Err(); err != nil {
		return nil, timeout(err)
	}
	var locs []atoll.Location
	for _, run := range runs {
		for b := range run.Blocks {
			locs = append(locs, atoll.MakeLocation(run.Ordinal, run.Block+b, 0))
		}
	}
	if err := qos.Pace(ctx, len(locs)*atoll.BlockSize); err != nil {
		return nil, err
	}
	var list []extent
	if err := eachExtent(ctx, r.m, locs, func(e extent, _ crypt.Segment) { list = appendExtent(list, e) }); err != nil {
		return nil, err
	}
	for _, e := range list {
		if e.from.seg.Medium != r.m.id || !slices.Contains(r.from, e.from.seg.Ordinal) {
			return nil, fmt.Errorf("block %v is in segment %v, which is not being emptied: %w", locs[e.index], e.from.seg, atoll.ErrNotExist)
		}
	}
	buf := host.Alloc(len(locs) * atoll.BlockSize)
	return buf, readExtents(ctx, r.m.opts.Nodes, list, buf.Bytes(), make([]uint32, len(locs)))
}

// commit writes the manifest, unless a source was compacted or dropped meanwhile.
func (r *reordering) commit(ctx context.Context) error {
	if err := acquire(ctx, r.m.moves); err != nil {
		return err
	}
	defer func() { <-r.m.moves }()
	if err := r.checkSources(); err != nil {
		return err
	}
	return r.m.writeCompaction(ctx, &compaction{from: r.from}, r.moves)
}
