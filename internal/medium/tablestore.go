package medium

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// This file writes what a draft changes in the segment table.

// A manifest waits optionalCopyTime for remaps that it copies only to free their segments. If that
// fails, those of the next optionalCopyPause do not try.
const (
	optionalCopyTime  = time.Second
	optionalCopyPause = time.Minute
)

// loadLeavingRemaps reads the remaps that a draft copies. One that cannot be read stays where it is,
// unless the draft compacts its segment.
func (m *Medium) loadLeavingRemaps(ctx context.Context, d *draft) error {
	var required, optional []atoll.Ordinal
	for o, r := range d.remaps {
		if r != nil {
			continue
		}
		delete(d.remaps, o)
		if d.compacts(m.table.remapRef(o).Ordinal) {
			required = append(required, o)
		} else {
			optional = append(optional, o)
		}
	}
	found, err := m.remapsOf(ctx, required)
	if err != nil {
		return fmt.Errorf("copy remaps: %w", err)
	}
	maps.Copy(d.remaps, found)
	ctx, cancel := context.WithTimeout(ctx, optionalCopyTime)
	defer cancel()
	found, err = m.remapsOf(ctx, optional)
	if err != nil {
		m.copyRemapsAfter = time.Now().Add(optionalCopyPause)
		m.log.Debug("remaps not copied; a later manifest retries", "medium", m.id, "err", err)
	}
	maps.Copy(d.remaps, found)
	return nil
}

// appendRows adds the entries that a draft stores of a chunk. They are not copied when the draft is made, since they
// can be millions. Meanwhile, a sealed segment can only have been removed from nodes or have had its replicas verified.
func (m *Medium) appendRows(rows []row, d *draft, dc *draftChunk) []row {
	slots := dc.changed
	for i := 0; dc.write && i < dc.used; i++ {
		slots.add(i)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range slots.all {
		o := dc.chunk.firstOrd + atoll.Ordinal(i)
		e, fixed := d.entries[o]
		if !fixed {
			e = m.table.entryAt(dc.chunk, i)
		}
		e.Live = dc.count(i)
		if r := d.remaps[o]; r != nil {
			e.State, e.Remap, e.Targets = stateVirtual, d.placed[o], r.targets
		}
		if d.drops(o) {
			e.State = stateDropped
			if e.Removed {
				e.State = stateGone
			}
			e.Remap, e.Targets, e.Removed = Ref{}, nil, false
		}
		if e.State != stateNone {
			rows = append(rows, row{o, e})
		}
	}
	return rows
}

// tableWriter collects chunks and deltas until they fill a batch.
type tableWriter struct {
	m       *Medium
	d       *draft
	records []ownRecord
	stored  []func(Ref) // Each is called with the place of its record.
	bytes   int
}

func (w *tableWriter) add(first atoll.Ordinal, p []byte, stored func(Ref)) {
	w.m.metrics.wrote("chunk", len(p))
	w.records = append(w.records, ownRecord{kindChunk, uint64(chunkIndex(first)), p})
	w.stored = append(w.stored, stored)
	w.bytes += len(p)
}

func (w *tableWriter) addChunk(index int, dc *draftChunk, rows []row) {
	part := tablePart{w.m.id, w.d.man.Serial, rows}
	w.add(dc.chunk.firstOrd, w.m.encodeChunk(&part), func(ref Ref) { w.d.chunkRefs[index] = ref })
}

func (w *tableWriter) addDelta(rows []row) {
	d, ordinals := w.d, make([]atoll.Ordinal, len(rows))
	for i := range rows {
		ordinals[i] = rows[i].ordinal
	}
	part := tablePart{w.m.id, d.man.Serial, rows}
	w.add(ordinals[0], part.encode(), func(ref Ref) {
		d.man.Deltas = append(d.man.Deltas, partRef{ref, ordinals[0], ordinals[len(ordinals)-1], d.man.Serial})
		d.deltas[ref] = ordinals
	})
}

func (w *tableWriter) flush(ctx context.Context, lane catalog.Lane) error {
	refs, err := w.m.appendOwnAll(ctx, lane, w.records)
	for i, ref := range refs {
		w.stored[i](ref)
	}
	w.d.tableBlocks += int64(w.bytes / atoll.BlockSize)
	w.records, w.stored, w.bytes = nil, nil, 0
	return err
}

// storeTable writes a draft's chunks and deltas, with the new places of remaps.
func (m *Medium) storeTable(ctx context.Context, lane catalog.Lane, d *draft) error {
	const flushBytes = atoll.MaxBatchBlocks * atoll.BlockSize * 7 / 8
	w := tableWriter{m: m, d: d}
	var whole, delta []row
	for i, dc := range d.eachChunk {
		switch {
		case dc.gone:
		case dc.write:
			whole = m.appendRows(whole[:0], d, dc)
			w.addChunk(i, dc, whole)
		default:
			delta = m.appendRows(delta, d, dc)
		}
		if len(delta) >= chunkEntries {
			w.addDelta(delta[:chunkEntries])
			delta = append(delta[:0], delta[chunkEntries:]...)
		}
		if w.bytes < flushBytes {
			continue
		}
		if err := w.flush(ctx, lane); err != nil {
			return err
		}
	}
	if len(delta) > 0 {
		w.addDelta(delta)
	}
	return w.flush(ctx, lane)
}
