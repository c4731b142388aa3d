package medium

import (
	"cmp"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This file decides what the next manifest changes in the segment table: which entries it stores, and which segments
// it drops. A large medium has millions of entries, so a draft looks only at those in three sets of each chunk:
//
//	set      a slot enters it when                       the draft then
//	recount  its live count changes (table.count)        saves the count, if the draft is a checkpoint
//	changed  its entry changes (table.touch)             stores the entry
//	watched  it is open, or has no blocks in use         asks again whether the segment can be dropped
//
// A draft empties the sets that it reads, and ends in one of two ways. If its manifest becomes durable, adoptTable
// makes it the state of the table. If not, undraft puts the slots back, so that the next draft finds them.
//
// Every segment that could be dropped is in one of the sets. A segment is kept for many reasons (M5), and most of them
// end without any change of its slot: the mark passes it, or a reader lets go. So draftSegment puts a segment without
// blocks in use back into watched every time, until it is gone.
//
// For example, segment 7 is sealed and has 10 live blocks, and a client overwrites them:
//
//  1. The volume reports the dead blocks. The live count is now 0, and the slot is in recount.
//  2. A manifest without a checkpoint leaves recount alone. Its root still refers to the 10 blocks.
//  3. A checkpoint takes the slot from recount and stores the count 0. A reader still holds the segment, so it is not
//     dropped, and enters watched.
//  4. The reader lets go, which changes no set. The next draft finds the slot in watched, and drops the segment.
//  5. Writing that manifest fails. undraft puts the slot into changed, and the draft after it drops the segment again.
//
// A segment without live blocks may still hold the manifest's own records (slot.own), such as the remaps that say where
// the blocks of compacted segments went. A draft lists such a segment in draft.emptied, and draftRemaps stores its remaps
// again elsewhere, so that a later draft can drop it.
//
// tabledeltas.go decides whether the entries are stored in their chunk or in a delta.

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
	atoll.Assert(slices.IsSorted(d.dropped), "the dropped segments of medium %v are out of order", m.id) // drops searches them.
	m.draftRemaps(d)
	m.mergeDeltas(d)
	m.chooseChunks(d)
}

// draftChunk empties a chunk's sets into a draft, and looks at each of their segments.
func (m *Medium) draftChunk(d *draft, c *chunk) {
	// A chunk from before format level 7 does not list the targets of its remaps.
	lacksTargets := c.serial == 0 && len(c.links) > 0
	if m.movable(d, c.ref) || lacksTargets {
		d.of(c).write = true
	}
	var recounted slotSet
	if d.ck.counts() {
		recounted = c.recount.take()
	}
	candidates := recounted
	candidates.merge(c.changed)
	candidates.merge(c.watched)
	if candidates == (slotSet{}) {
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
	for i := range candidates.all {
		m.draftSegment(d, dc, i)
	}
}

// draftSegment decides whether a segment is dropped, and whether the next draft must look at it again.
func (m *Medium) draftSegment(d *draft, dc *draftChunk, i int) {
	c, count := dc.chunk, dc.count(i)
	o, s := c.firstOrd+atoll.Ordinal(i), &c.slots[i]
	st, _, _ := s.get()
	switch {
	case d.encoded(o): // This manifest commits the coded segment.
		d.entries[o] = *d.ck.moved.coded
		dc.changed.add(i)
	case st == stateOpen: // It may be sealed before the draft is stored.
		d.entries[o] = m.table.entryAt(c, i)
	case m.unused(d, o, s, count):
		d.dropped = append(d.dropped, o)
		dc.changed.add(i)
	case len(m.table.remapsIn[o]) > 0 && m.onlyOwnRecords(d, o, s) && time.Now().After(m.copyRemapsAfter):
		d.emptied = append(d.emptied, o) // Once its remaps are stored elsewhere, a later draft drops it.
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

// undraft puts the slots of a failed draft back into the sets of their chunks.
func (m *Medium) undraft(d *draft) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, dc := range d.eachChunk {
		dc.chunk.changed.merge(dc.changed)
		for _, n := range dc.counts {
			dc.chunk.recount.add(int(n.slot))
		}
		if dc.gone { // Any slot makes the next draft look into the chunk, and find it gone again.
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
		atoll.Assert(!dc.write || !dc.gone, "chunk %d of medium %v is both written and left out", i, m.id)
		if dc.write || dc.gone {
			t.own(c.ref, -1)
			c.ref, c.serial = d.chunkRefs[i], 0
			t.own(c.ref, +1)
		}
		if dc.write {
			c.serial = d.man.Serial
		}
		for _, n := range dc.counts {
			atoll.Assert(n.count == 0 || !d.drops(c.firstOrd+atoll.Ordinal(n.slot)), "M5: medium %v drops a segment with %d live blocks", m.id, n.count)
			t.save(c.firstOrd+atoll.Ordinal(n.slot), n.count)
		}
		c.counted = false
		if dc.gone {
			t.install(i, nil)
		}
	}
}
