package medium

import "slices"

// This file decides where a manifest stores the changed entries of the segment table. It writes a chunk whole only if
// much of it has changed, and puts the other entries into a delta. Deltas merge like the runs of a log-structured tree,
// so their number, and the times that an entry is rewritten, grow with the logarithm of the table's size.

// rewriteShare is the part of a chunk whose change has the chunk written instead of a delta.
const rewriteShare = 4

// chooseChunks decides for each chunk of a draft whether it is left out, written whole, or changed by a delta.
func (m *Medium) chooseChunks(d *draft) {
	for i, dc := range d.eachChunk {
		changes := dc.changed.len()
		small := dc.used <= rewriteShare*m.opts.ManifestAfter
		whole := dc.chunk.ref.IsZero() || small || rewriteShare*changes >= dc.used
		switch {
		case dc.used == chunkEntries && dc.chunk.allGone(m.base()):
			dc.gone, dc.write, d.chunkRefs[i] = true, false, Ref{}
		case changes > 0 && whole:
			dc.write = true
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
