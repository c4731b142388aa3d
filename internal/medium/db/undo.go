package db

import (
	"encoding/binary"
	"slices"
)

// A unit is a group of changes that is atomic in a crash. One that may be rolled back does not wait until earlier
// changes are written to the index. Instead it saves each dirty record when it first reads it. So a thousand scripts
// that change the same keys between two syncs write them a few times, not a thousand.

// A unit begins with at most this many changed records and bytes, since each walk examines them all.
const (
	maxUndoRecords = 384
	maxUndoBytes   = 4 << 20
)

// undo is what Tx.Whole needs to roll a unit back.
type undo struct {
	unit    uint32 // unit numbers the units; see rec.saved.
	earlier int    // earlier is how many of Tx.dirty were changed before the unit.
	cleared []*rec // cleared holds those earlier records once clearAll has removed them from Tx.dirty.
	saved   []savedRec
}

// savedRec is a changed record as the unit has found it.
type savedRec struct {
	r      *rec
	val    []byte
	row    row
	stream StreamState
}

// save keeps the state of a record that was dirty before the unit. It must precede the unit's change.
func (u *undo) save(r *rec) {
	r.saved = u.unit
	s := savedRec{r: r, val: r.val}
	if r.row != nil {
		s.row = *r.row
		if s.row.stream != nil {
			s.stream = *s.row.stream
		}
	}
	u.saved = append(u.saved, s)
}

// forget discards the saved state.
func (u *undo) forget() {
	clear(u.saved)
	u.earlier, u.cleared, u.saved = 0, nil, u.saved[:0]
}

// Whole runs fn, which may have many commands, as one unit that is rolled back if fn returns an error. It
// must not be part of another unit.
func (tx *Tx) Whole(fn func() error) error {
	tx.Unit()
	u := &tx.undo
	u.unit++
	if len(tx.dirty) > 0 && !tx.mayShareBatch() {
		tx.apply(false)
	}
	u.earlier = len(tx.dirty)
	before := tx.counters
	tx.tentative = true
	defer func() {
		tx.tentative, tx.withheld = false, nil
		u.forget()
	}()
	err := tx.limited(limitChanges, fn)
	if err == nil {
		tx.db.publish(tx.withheld...)
		return nil
	}
	tx.Compute(len(tx.dirty)-u.earlier, tx.rollBackUnit)
	before.seq = tx.counters.seq
	tx.counters = before
	return err
}

// mayShareBatch reports whether a unit may join the batch of the changes before it. The volume counts changes only when
// their batch is written, so Fits is right only if the pending ones cannot fill the volume.
func (tx *Tx) mayShareBatch() bool {
	return len(tx.dirty) <= maxUndoRecords && tx.size-tx.appliedSize <= maxUndoBytes && !tx.cleared &&
		len(tx.removed) == 0 && tx.undo.unit != 0 && tx.db.fits(tx.admitted+2*maxUndoBytes)
}

// rollBackUnit restores the records in memory to their state before the unit.
func (tx *Tx) rollBackUnit() {
	u := &tx.undo
	if tx.txn == nil {
		tx.forgetUnitIndexes()
	}
	if tx.usage.torn {
		clear(tx.db.ranks)
		tx.db.pending = pendingIndexes{}
	}
	if tx.usage.torn || len(tx.removed) > 0 { // Records that are not dirty may be wrong too.
		clear(tx.recs)
	}
	if tx.cleared { // The records that were read since the clear are wrong too.
		clear(tx.recs)
		tx.dirty = u.cleared
	} else {
		for _, r := range tx.dirty[u.earlier:] {
			delete(tx.recs, r.key)
		}
		tx.dirty = slices.Delete(tx.dirty, u.earlier, len(tx.dirty))
	}
	for _, r := range tx.dirty {
		tx.recs[r.key] = r
	}
	for _, s := range u.saved {
		s.r.val = s.val
		if s.r.row != nil {
			s.row.val = slices.Clip(s.row.val) // The unit may have appended to the value and returned the result.
			*s.r.row = s.row
			if s.row.stream != nil {
				*s.row.stream = s.stream
			}
		}
	}
	tx.cleared, tx.nextOverdue, tx.order, tx.removed, tx.usage = false, nil, nil, nil, usage{}
	tx.wear.due = nil
}

// forgetUnitIndexes drops the indexes in memory that have followed the unit's changes. The others stay, because
// building one reads a whole collection.
func (tx *Tx) forgetUnitIndexes() {
	for r := range tx.unitRecords {
		if r.key[0] == prefixElement || r.key[0] == prefixScore {
			delete(tx.db.ranks, r.key[:collectionPrefix])
			tx.db.pending.forget(binary.BigEndian.Uint64([]byte(r.key[1:collectionPrefix])))
		}
	}
}

// beforeClear keeps the records of earlier units for rollBackUnit.
func (tx *Tx) beforeClear() {
	if u := &tx.undo; tx.tentative && !tx.cleared {
		u.cleared, u.earlier = slices.Clone(tx.dirty[:u.earlier]), 0
	}
}

// unitRecords visits the records that the unit of Whole has changed, and some that it has only read.
func (tx *Tx) unitRecords(yield func(*rec) bool) {
	for _, s := range tx.undo.saved {
		if !yield(s.r) {
			return
		}
	}
	for _, r := range tx.dirty[tx.undo.earlier:] {
		if !yield(r) {
			return
		}
	}
}
