package medium

import (
	"context"
	"fmt"
	"reflect"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// AgedLive is how many blocks of each compacted segment Age leaves in use.
const AgedLive = 1600

// Age gives a medium the table of so many more stored segments after ten random overwrites, and returns
// the compacted ones. The next checkpoint stores it in the real format, but no node has those segments.
func (m *Medium) Age(ctx context.Context, stored int) (first atoll.Ordinal, count int, err error) {
	count = overwrites * stored
	err = m.own.change(ctx, func(h catalog.Head) (catalog.Head, error) {
		first = h.Next
		h.Next += atoll.Ordinal(count + stored)
		return h, nil
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	holders, e := first+atoll.Ordinal(count), entry{State: stateLive, Lane: catalog.Bulk, Copyset: 1, Length: atoll.SegmentBlocks, Size: atoll.SegmentBlocks}
	for i := range stored {
		m.table.set(holders+atoll.Ordinal(i), e)
	}
	e.State, e.Lane, e.Removed = stateVirtual, catalog.Hot, true
	for i := range count {
		a, b := holders+atoll.Ordinal(i%stored), holders+atoll.Ordinal((i+1)%stored)
		e.Remap, e.Targets = Ref{a, 1, atoll.SegmentBlocks - 1, 1, ^uint32(i)}, []target{{a, AgedLive}}
		if i/stored%2 == 1 { // Half of the remaps lead into two segments.
			e.Targets = []target{{min(a, b), AgedLive / 2}, {max(a, b), AgedLive / 2}}
		}
		m.table.set(first+atoll.Ordinal(i), e)
		m.table.count(first+atoll.Ordinal(i), AgedLive)
	}
	return first, count, err
}

// ManifestBytes returns how much the medium has written of its own records.
func (m *Medium) ManifestBytes() int64 { return m.written.Load() * atoll.BlockSize }

// Deltas returns how many deltas the manifest has.
func (m *Medium) Deltas() int { return len(m.manifest().Deltas) }

// RemapAt returns where the remap of a segment is stored.
func (m *Medium) RemapAt(o atoll.Ordinal) atoll.SegmentID { return m.table.remapRef(o).segment(m.id) }

// FailManifest drafts a manifest that is never stored.
func (m *Medium) FailManifest() error {
	m.manifests <- struct{}{}
	defer func() { <-m.manifests }()
	d, err := m.draft(&checkpoint{count: true})
	if err == nil {
		m.undraft(d)
	}
	return err
}

// LookUp reads what a clone needs of its parent's table to find a segment.
func (m *Medium) LookUp(ctx context.Context, o atoll.Ordinal) error {
	f := m.line.Load().from[0]
	return f.attempt(ctx, func(k *known) error {
		_, err := f.entry(ctx, k, o)
		return err
	})
}

// CompareStored checks that a next primary and a clone would find the table that this medium has. Nothing may
// have changed since its last manifest but the removal of segments.
func (m *Medium) CompareStored(ctx context.Context) error {
	next, f := newMedium(m.opts, m.id, m.own.head()), newForeign(m.opts, m.id)
	next.info.Store(m.info.Load())
	if err := next.loadManifest(ctx, m.own.head()); err != nil {
		return err
	}
	k, err := f.current(ctx)
	if err != nil {
		return err
	}
	type facts struct {
		entry
		live, own, movedIn int32
		sources, remaps    int
	}
	of := func(m *Medium, o atoll.Ordinal) facts {
		m.mu.Lock()
		defer m.mu.Unlock()
		t, s := m.table, m.table.at(o)
		if st, _, _ := s.get(); st == stateGone || st == stateDropped {
			return facts{}
		}
		e := t.entryAt(t.chunkOf(o), slotOf(o))
		e.Removed, e.Size = false, 0 // The head does not have the size of a sealed segment.
		return facts{e, s.live.Load(), s.own, s.movedIn, len(t.moved[o]), len(t.remapsIn[o])}
	}
	for o := m.base(); o < next.own.head().Next; o++ {
		want, got := of(m, o), of(next, o)
		if !reflect.DeepEqual(got, want) {
			return fmt.Errorf("segment %d is stored as %+v, want %+v", o, got, want)
		}
		e, err := f.entry(ctx, k, o)
		if e.State == stateGone || e.State == stateDropped {
			e = entry{}
		}
		if err != nil || e.State != want.State || e.Remap != want.Remap {
			return fmt.Errorf("a clone finds segment %d as %+v (%v), want %+v", o, e, err, want)
		}
	}
	return nil
}
