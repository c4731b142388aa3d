package db

import (
	"bytes"
	"cmp"
)

// Tombstones between the elements of a collection slow its walks until Pebble compacts them, and gaps help only at the
// ends of a walk. So a small collection moves to a new id once its walks have wasted about what that costs. The move is
// a unit of its own after a change, so reading writes nothing (T7), and it is no change for WATCH or feeds.

const (
	// stepsPerRewrite is how many steps of an iterator cost as much as moving a record and sweeping the old one.
	stepsPerRewrite = 32
	// bytesPerStep is the same for the bytes of large records.
	bytesPerStep = 8
	minWaste     = 128 * stepsPerRewrite

	// Larger collections would keep other commands waiting, and are left to compaction.
	maxRewriteRecords = 8192
	maxRewriteBytes   = 4 << 20
	maxWorn           = 16384
)

// wear tracks the collections whose walks step over tombstones.
type wear struct {
	of  map[uint64]waste // It is by id, and nil but in turns of a database that can change.
	due []rewrite

	// origins maps the id of a hash that has moved to its first. If it overflows, such hashes seem to have been replaced.
	origins map[uint64]uint64
}

// origin returns an id that a hash keeps when it moves.
func (w *wear) origin(id uint64) uint64 { return cmp.Or(w.origins[id], id) }

func (w *wear) noteMove(from, to uint64) {
	origin := w.origin(from)
	if delete(w.origins, from); w.origins == nil || len(w.origins) == maxWorn {
		w.origins = map[uint64]uint64{}
	}
	w.origins[to] = origin
}

type waste struct {
	steps int
	retry int // A rewrite that did not happen is tried again at so many steps.
}

// rewrite names a collection, or a group of a stream, that is due to move.
type rewrite struct {
	row   string
	group []byte // It is nil for the row's own elements.
	id    uint64
}

// add counts the steps that a walk of a collection has wasted. A few are left to the gaps.
func (w *wear) add(id uint64, steps int) {
	if w.of == nil || id == 0 || steps <= 2*minGapSteps {
		return
	}
	id &^= timesOfHash
	have, known := w.of[id]
	if !known && len(w.of) == maxWorn {
		clear(w.of)
	}
	have.steps += steps
	w.of[id] = have
}

// checkWear schedules the rewrite of a collection that has changed, if that pays. Open transactions would take a new
// id for a conflict.
func (tx *Tx) checkWear(r *rec, group []byte, id uint64, records int64) {
	w := tx.wear.of[id]
	if w.steps < max(minWaste, w.retry, int(records)*stepsPerRewrite) || records > maxRewriteRecords || len(tx.db.txns) > 0 {
		return
	}
	tx.wear.of[id] = waste{w.steps, 2 * w.steps}
	tx.wear.due = append(tx.wear.due, rewrite{r.key, bytes.Clone(group), id})
}

// records returns how many records the elements of a collection have.
func (w *row) records() int64 {
	if w.kind == ZSet {
		return 2 * w.count
	}
	return w.count + 2*w.times.count + w.groups()
}

// rewriteWorn moves one of the collections that are due, so that no command waits for many. It runs between units.
func (tx *Tx) rewriteWorn() {
	d := tx.wear.due[0]
	if tx.wear.due = tx.wear.due[1:]; len(tx.wear.due) == 0 {
		tx.wear.due = nil
	}
	if len(tx.db.txns) > 0 { // A transaction has begun since checkWear.
		return
	}
	tx.wrote = false
	if r := tx.find(d.row[1], []byte(d.row[2:])); d.group == nil && r.row.id == d.id {
		tx.rewriteRow(r)
	} else if d.group != nil && r.row.kind == Stream {
		if g := (&Entries{tx, r}).Group(d.group); g != nil && g.id == d.id {
			g.rewrite()
		}
	}
}

func (tx *Tx) rewriteRow(r *rec) {
	w := r.row
	prefixes := [][]byte{collection(nil, prefixElement, w.id)}
	if w.kind == ZSet {
		prefixes = append(prefixes, collection(nil, prefixScore, w.id))
	} else if w.times.count > 0 {
		prefixes = append(prefixes, collection(nil, prefixElement, w.timesID()), collection(nil, prefixScore, w.timesID()))
	}
	id, ok := tx.copyRecords(w.id, prefixes)
	if !ok {
		return
	}
	tx.litter(w.id, w.kind, w.count+w.groups())
	if w.times.count > 0 {
		tx.litter(w.timesID(), ZSet, w.times.count)
	}
	if w.kind == Hash {
		tx.wear.noteMove(w.id, id)
	}
	w.id = id
	tx.touch(r)
}

func (g *Group) rewrite() {
	if id, ok := g.s.tx.copyRecords(g.id, [][]byte{collection(nil, prefixElement, g.id)}); ok {
		g.litter()
		g.id = id
		g.Save()
	}
}

// copyRecords copies the records of a collection to a new id. It does nothing if they are too large for the steps that
// were wasted, or for the free space.
func (tx *Tx) copyRecords(from uint64, prefixes [][]byte) (to uint64, ok bool) {
	var all []pair
	size, limit := 0, min(tx.wear.of[from].steps*bytesPerStep, maxRewriteBytes)
	for _, prefix := range prefixes {
		it := tx.walk(prefix, after(prefix), false)
		for size <= limit && it.next() {
			all, size = append(all, pair{string(it.key), bytes.Clone(it.val)}), size+len(it.key)+len(it.val)
		}
		it.close()
	}
	if size > limit || tx.db.Err() != nil || !tx.Admit(int64(size)) {
		return 0, false
	}
	to = tx.newID(nil)
	for _, p := range all {
		id := to | collectionOf([]byte(p.key))&timesOfHash
		tx.key = append(collection(tx.key[:0], p.key[0], id), p.key[collectionPrefix:]...)
		tx.put(tx.blind(tx.key), p.val)
	}
	return to, true
}
