package db

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Many adjacent elements of a list or stream are removed by one range deletion. It precedes the changed records in
// the unit's batch, and until then it hides what the index has in the range.

// keyRange is the storage keys [lo, hi) of one collection.
type keyRange struct {
	lo, hi []byte
	bytes  int64 // This is a guess at the size of its records.
}

func (k keyRange) has(key []byte) bool {
	return bytes.Compare(k.lo, key) <= 0 && bytes.Compare(key, k.hi) < 0
}

// deleteRange removes the count records of [lo, hi), of which lo is the first. Neither ranks nor transactions track
// them one by one.
func (tx *Tx) deleteRange(lo, hi []byte, count int64) {
	k := keyRange{lo, hi, count * int64(len(lo)+len(tx.peek(lo)))}
	tx.forgetRange(k)
	for _, r := range tx.dirtyIn(lo, hi) {
		tx.del(tx.cached([]byte(r.key)))
	}
	tx.removed, tx.wrote = append(tx.removed, k), true
}

// forgetRange drops the unchanged records of a range from memory.
func (tx *Tx) forgetRange(k keyRange) {
	for key, r := range tx.recs {
		if !r.dirty && key >= string(k.lo) && key < string(k.hi) {
			delete(tx.recs, key)
		}
	}
}

// rangeOf returns the index in Tx.removed of a range that has the key, or -1.
func (tx *Tx) rangeOf(key []byte) int {
	return slices.IndexFunc(tx.removed, func(k keyRange) bool { return k.has(key) })
}

// skipRemoved moves the index's iterator out of the ranges that are not applied yet.
func (it *iter) skipRemoved() {
	for it.on {
		switch i := it.tx.rangeOf(it.p.Key()); {
		case i < 0:
			return
		case it.back:
			it.on = it.p.SeekLT(it.tx.removed[i].lo)
		default:
			it.on = it.p.SeekGE(it.tx.removed[i].hi)
		}
	}
}

// writeRanges adds the range deletions to a batch.
func (tx *Tx) writeRanges(b *pebble.Batch) {
	for _, k := range tx.removed {
		if err := b.DeleteRange(k.lo, k.hi, nil); err != nil {
			tx.db.fail(fmt.Errorf("delete a range: %w", err))
		}
		tx.deleted += tx.rangeBytes(k.lo, k.hi, k.bytes)
		tx.shelf.invalidate(groupOf(k.lo))
		if tx.writes != nil {
			tx.writes.noteAll()
		}
	}
	tx.removed = nil
}

// countRange returns how many of the total records under a prefix lie in [lo, hi). It counts those inside and those
// outside in step, so the smaller number decides the cost.
func (tx *Tx) countRange(prefix, lo, hi []byte, total int64) (n int64) {
	inside := tx.walk(lo, hi, false)
	defer inside.close()
	for ; n <= tx.db.pointDeletes; n++ {
		if !inside.next() {
			return n
		}
	}
	below, above := tx.walk(prefix, lo, false), tx.walk(hi, after(prefix), false)
	defer below.close()
	defer above.close()
	for ; inside.next(); n, total = n+1, total-1 {
		if !below.next() && !above.next() {
			return total
		}
	}
	return n
}

// keyAt returns a storage key that has exactly n of the total records under a prefix before it. It walks from the nearer end.
func (tx *Tx) keyAt(prefix []byte, n, total int64) []byte {
	steps, back := n+1, n > total/2
	if back {
		steps = total - n
	}
	it := tx.walk(prefix, after(prefix), back)
	defer it.close()
	for ; steps > 0 && it.next(); steps-- {
		if steps == 1 {
			return bytes.Clone(it.key)
		}
	}
	return after(prefix)
}
