package remote

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// run is a sorted part of an index.
type run struct {
	runID
	Blocks  uint32 `json:"blocks"`
	Extents uint64 `json:"extents"`
}

// readRun returns the extents of a run, with one block in memory at a time.
func (r *Remote) readRun(ctx context.Context, m mediumDir, of run) cursor {
	return decodeRun(m, of, func(block uint32) ([]byte, error) { return r.readBlock(ctx, m, of, block) })
}

func (r *Remote) readBlock(ctx context.Context, m mediumDir, of run, block uint32) ([]byte, error) {
	if body := r.blocks.get(of.runID, block); body != nil {
		return body, nil
	}
	body, err := r.get(ctx, kindIndex, m.blockName(of.runID, block), 8*int(min(of.Extents, blockExtents)))
	if err != nil {
		return nil, asDamage(err, m.runDamage(of.runID))
	}
	r.blocks.add(of.runID, block, body)
	return body, nil
}

// decodeRun returns the extents in the blocks that load returns.
func decodeRun(m mediumDir, of run, load func(block uint32) ([]byte, error)) cursor {
	var block extentDecoder
	var loaded uint32
	var end uint64
	var name string
	return func() (extent, error) {
		for !block.more() {
			if loaded == of.Blocks {
				return extent{}, nil
			}
			name = m.blockName(of.runID, loaded)
			body, err := load(loaded)
			if err != nil {
				return extent{}, err
			}
			block = extentDecoder{data: body}
			loaded++
		}
		e := block.next()
		if block.bad || e.page < end || e.unsent() {
			return extent{}, asDamage(fmt.Errorf("read %s: malformed extent: %w", name, atoll.ErrCorrupt), m.runDamage(of.runID))
		}
		end = e.end()
		return e, nil
	}
}

// readIndex returns the extents of runs, later runs over earlier ones.
func (r *Remote) readIndex(ctx context.Context, m mediumDir, runs []run) cursor {
	index := sliceCursor()
	for _, of := range slices.Backward(runs) { // The large, old runs pass through the fewest overlays.
		index = overlay(index, r.readRun(ctx, m, of))
	}
	return index
}

// readData returns the extents of runs that are in packs.
func (r *Remote) readData(ctx context.Context, m mediumDir, runs []run) cursor {
	return r.readIndex(ctx, m, runs).withoutHoles()
}

// runWriter stores ascending extents as a run.
type runWriter struct {
	remote *Remote
	medium mediumDir
	run    run
	last   extent // last is not encoded yet, because the next extent may continue it.
	block  extentEncoder
}

func (w *runWriter) add(ctx context.Context, e extent) error {
	if w.last.extend(e) {
		return nil
	}
	if w.last.count > 0 {
		w.block.add(w.last)
	}
	w.last = e
	if w.block.count < w.remote.blockExtents {
		return nil
	}
	return w.flush(ctx)
}

func (w *runWriter) flush(ctx context.Context) error {
	if w.block.count == 0 {
		return nil
	}
	err := w.remote.put(ctx, kindIndex, w.medium.blockName(w.run.runID, w.run.Blocks), w.block.data)
	w.run.Blocks++
	w.run.Extents += uint64(w.block.count)
	w.block = extentEncoder{data: w.block.data[:0]}
	return err
}

// finish stores the rest, and returns below with the new run on top, unless that is empty.
func (w *runWriter) finish(ctx context.Context, below []run) ([]run, error) {
	if w.last.count == 0 {
		return below, nil
	}
	w.block.add(w.last)
	if err := w.flush(ctx); err != nil {
		return nil, err
	}
	return append(slices.Clip(below), w.run), nil
}

// mergeFrom returns from which run on the runs are to be merged, so that each that stays is over
// twice as large as all above it. Then their number, and how often an extent is written again, grow
// with the logarithm of the index's size.
func mergeFrom(runs []run) int {
	from, above := len(runs)-1, uint64(0)
	for i, of := range slices.Backward(runs) {
		if of.Extents <= 2*above {
			from = i
		}
		above += of.Extents
	}
	return max(from, 0)
}

// compact merges the newest runs into one named id, if that is due.
func (r *Remote) compact(ctx context.Context, m mediumDir, runs []run, id runID) ([]run, error) {
	from := mergeFrom(runs)
	if len(runs)-from < 2 {
		return runs, nil
	}
	merged := r.readIndex(ctx, m, runs[from:])
	if from == 0 {
		merged = merged.withoutHoles()
	}
	w := runWriter{remote: r, medium: m, run: run{runID: id}}
	if err := merged.each(func(e extent) error { return w.add(ctx, e) }); err != nil {
		return nil, err
	}
	return w.finish(ctx, runs[:from])
}
