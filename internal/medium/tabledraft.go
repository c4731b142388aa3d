package medium

import (
	"cmp"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This file decides what a manifest changes in the segment table, by looking only at the segments that may have
// changed. Deltas merge like the runs of a log-structured tree, so their number and the times that an entry is
// rewritten grow with the logarithm of the table's size.

// rewriteShare is the part of a chunk whose change has the chunk written instead of a delta.
const rewriteShare = 4

// draftChunk is what a draft changes in a chunk.
type draftChunk struct {
	chunk   *chunk
	used    int
	changed slotSet     // These entries are to be stored.
	counts  []slotCount // These live counts become the saved ones. They are in the order of their slots.
	write   bool        // The whole chunk is written.
	gone    bool        // Every segment of the chunk is gone.
}

type slotCount struct{ slot, count int32 }

// count returns the live count that the manifest is to have of a slot.
func (dc *draftChunk) count(i int) int32 {
	k, ok := slices.BinarySearchFunc(dc.counts, int32(i), func(c slotCount, i int32) int { return cmp.Compare(c.slot, i) })
	if ok {
		return dc.counts[k].count
	}
	return dc.chunk.slots[i].saved
}

// of returns the draft of a chunk, which it adds if there is none.
func (d *draft) of(c *chunk) *draftChunk {
	i := chunkIndex(c.firstOrd)
	if d.chunks[i] == nil {
		d.chunks[i] = &draftChunk{chunk: c, used: c.used}
	}
	return d.chunks[i]
}

// eachChunk yields the chunks that the draft has looked into, with their indexes.
func (d *draft) eachChunk(yield func(int, *draftChunk) bool) {
	for i, dc := range d.chunks {
		if dc != nil && !yield(i, dc) {
			return
		}
	}
}

// draftTable takes the table's changes into a draft. If that is not adopted, undraft must return them.
func (m *Medium) draftTable(d *draft) {
	list := *m.table.chunks.Load()
	for len(list) > 0 && list[len(list)-1] == nil {
		list = list[:len(list)-1]
	}
	d.chunks, d.chunkRefs = make([]*draftChunk, len(list)), make([]Ref, len(list))
	for i, c := range list {
		if c != nil {
			d.chunkRefs[i] = c.ref
			m.draftChunk(d, c)
		}
	}
	m.draftRemaps(d)
	m.mergeDeltas(d)
	for i, dc := range d.eachChunk {
		changes := dc.changed.len()
		small := dc.used <= rewriteShare*m.opts.ManifestAfter
		whole := !d.useDeltas || dc.chunk.ref.IsZero() || small || rewriteShare*changes >= dc.used
		switch {
		case dc.used == chunkEntries && dc.chunk.allGone(m.base()):
			dc.gone, dc.write, d.chunkRefs[i] = true, false, Ref{}
		case changes > 0 && whole:
			dc.write = true
		}
	}
}

func (m *Medium) draftChunk(d *draft, c *chunk) {
	lacksTargets := d.useDeltas && c.serial == 0 && len(c.links) > 0
	if m.movable(d, c.ref) || lacksTargets {
		d.of(c).write = true
	}
	var recounted slotSet
	if d.ck.counts() {
		recounted = c.recount.take()
	}
	look := recounted
	look.merge(c.changed)
	look.merge(c.watched)
	if look == (slotSet{}) {
		return
	}
	dc := d.of(c)
	dc.changed, c.changed, c.watched = c.changed, slotSet{}, slotSet{}
	for i := range recounted.all {
		if live := c.slots[i].live.Load(); live != c.slots[i].saved {
			dc.counts = append(dc.counts, slotCount{int32(i), live})
			dc.changed.add(i)
		}
	}
	for i := range look.all {
		m.draftSegment(d, dc, i)
	}
}

// draftSegment decides whether a segment is dropped, and whether the next draft must look at it again.
func (m *Medium) draftSegment(d *draft, dc *draftChunk, i int) {
	c, count := dc.chunk, dc.count(i)
	o, s := c.firstOrd+atoll.Ordinal(i), &c.slots[i]
	st, _, _ := s.get()
	switch {
	case d.encoded(o):
		d.entries[o] = *d.ck.moved.coded
		dc.changed.add(i)
	case st == stateOpen: // It may be sealed before the draft is stored.
		d.entries[o] = m.table.entryAt(c, i)
	case m.unused(d, o, s, count):
		d.dropped = append(d.dropped, o)
		dc.changed.add(i)
	case len(m.table.remapsIn[o]) > 0 && m.onlyOwnRecords(d, o, s) && time.Now().After(m.copyRemapsAfter):
		d.emptied = append(d.emptied, o)
	}
	kept := st == stateLive || st == stateVirtual || s.own != 0
	unreferenced := kept && count == 0 && len(m.table.moved[o]) == 0
	if st == stateOpen || unreferenced {
		c.watched.add(i)
	}
}

// drops reports whether a draft drops a segment.
func (d *draft) drops(o atoll.Ordinal) bool {
	_, found := slices.BinarySearch(d.dropped, o)
	return found
}

// draftRemaps notes the remaps that are new, and those that must leave their segments.
func (m *Medium) draftRemaps(d *draft) {
	note := func(o atoll.Ordinal, r *remap) {
		d.remaps[o] = r
		d.of(m.table.chunkOf(o)).changed.add(slotOf(o))
	}
	if d.ck != nil && d.ck.moved != nil {
		d.emptied = append(d.emptied, d.ck.moved.from...)
		for o, r := range d.ck.moved.remaps {
			st, _, _ := m.table.at(o).get()
			if kept := st == stateLive || st == stateVirtual; kept && !d.drops(o) {
				note(o, r)
			}
		}
	}
	for _, holder := range d.emptied {
		for _, o := range m.table.remapsIn[holder] {
			if _, noted := d.remaps[o]; !noted && !d.drops(o) && m.movable(d, m.table.at(o).remapAt) {
				note(o, nil)
			}
		}
	}
}

// mergeDeltas takes deltas out of a draft, and has their entries stored again: those that must leave
// their segments, and those of the newest manifests unless they are much larger than the new ones.
func (m *Medium) mergeDeltas(d *draft) {
	deltas, changes := slices.Clone(d.man.Deltas), 0
	for _, dc := range d.eachChunk {
		changes += dc.changed.len()
	}
	merge := func(delta partRef) {
		for _, o := range m.table.deltas[delta.Ref] {
			if c := m.table.chunkOf(o); c != nil && c.serial < delta.Serial {
				d.of(c).changed.add(slotOf(o))
				changes++
			}
		}
		d.merged = append(d.merged, delta.Ref)
	}
	deltas = slices.DeleteFunc(deltas, func(delta partRef) bool {
		leaves := m.movable(d, delta.Ref)
		if leaves {
			merge(delta)
		}
		return leaves
	})
	for changes > 0 && len(deltas) > 0 {
		newest, from, rows := deltas[len(deltas)-1].Serial, len(deltas), 0
		for ; from > 0 && deltas[from-1].Serial == newest; from-- {
			rows += len(m.table.deltas[deltas[from-1].Ref])
		}
		if rows > 2*max(changes, m.opts.ManifestAfter) {
			break
		}
		for _, delta := range deltas[from:] {
			merge(delta)
		}
		deltas = deltas[:from]
	}
	d.man.Deltas = deltas
}

// undraft returns the changes of a draft that has failed to the table.
func (m *Medium) undraft(d *draft) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, dc := range d.eachChunk {
		dc.chunk.changed.merge(dc.changed)
		for _, n := range dc.counts {
			dc.chunk.recount.add(int(n.slot))
		}
		if dc.gone {
			dc.chunk.watched.add(0)
		}
	}
}

// adoptTable enters the chunks, deltas and counts of a stored draft into the table.
func (m *Medium) adoptTable(d *draft) {
	t := m.table
	for _, ref := range d.merged {
		t.own(ref, -1)
		delete(t.deltas, ref)
	}
	for ref, ordinals := range d.deltas {
		t.own(ref, +1)
		t.deltas[ref] = ordinals
	}
	for i, dc := range d.eachChunk {
		c := dc.chunk
		if dc.write || dc.gone {
			t.own(c.ref, -1)
			c.ref, c.serial = d.chunkRefs[i], 0
			t.own(c.ref, +1)
		}
		if dc.write && d.useDeltas {
			c.serial = d.man.Serial
		}
		for _, n := range dc.counts {
			t.save(c.firstOrd+atoll.Ordinal(n.slot), n.count)
		}
		c.counted = false
		if dc.gone {
			t.install(i, nil)
		}
	}
}
