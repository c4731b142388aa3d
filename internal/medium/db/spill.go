package db

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// No reader can reach a collection until its row is stored. So a command that makes a large one need not keep its
// elements for the unit's batch: it spills them to the index ahead of it, as garbage. The unit's batch then deletes the
// garbage's record G. After a rollback or a crash that record stays, and the sweeper removes the elements (T10).

const (
	maxChunkBytes = 1 << 20
	// maxRefillRatio bounds the records that a refill copies for each that it need not change.
	maxRefillRatio = 8
)

// chunkBytes returns how much memory the records that are copied or spilled at once may take.
func (db *DB) chunkBytes() int { return min(maxChunkBytes, db.maxUnitBytes/8) }

// anyGarbage is the value of a record G that covers a collection of any kind and size.
func anyGarbage() []byte { return binary.AppendVarint([]byte{byte(ZSet)}, math.MaxInt32) }

// Spiller bounds the memory of the collections that one command begins after it.
type Spiller struct {
	tx    *Tx
	since uint64 // The collections have higher ids.
	first int    // Their records are not before this index of Tx.dirty.
	size  int    // This was Tx.size at the last spill.
	fits  func(bytes int64) bool
}

// Spiller returns a Spiller, which is valid until the command ends.
func (tx *Tx) Spiller() *Spiller {
	s := &Spiller{tx: tx, since: tx.counters.seq, size: tx.size, fits: tx.db.fits}
	if tx.wrote { // Otherwise a walk may still empty Tx.dirty.
		s.first = len(tx.dirty)
	}
	return s
}

// Step spills the new elements if there are many. The caller must hold no element's rec and no open walk. In a
// transaction, after a clear and without free space, they stay in memory.
func (s *Spiller) Step() {
	tx := s.tx
	if tx.size-s.size < tx.db.chunkBytes() || tx.txn != nil || tx.cleared || tx.db.Err() != nil {
		return
	}
	bytes := tx.size - s.size
	if s.size = tx.size; !tx.db.Prepared() || !s.fits(int64(bytes)) {
		return
	}
	b := tx.db.index.NewBatch()
	defer b.Close()
	ids, kept := map[uint64]bool{}, tx.dirty[:s.first]
	for _, r := range tx.dirty[s.first:] {
		id := collectionOf([]byte(r.key[:min(len(r.key), collectionPrefix)]))
		if id&^timesOfHash <= s.since {
			kept = append(kept, r)
			continue
		}
		r.walked, ids[id] = true, true
		tx.write(b, r)
		delete(tx.recs, r.key)
		tx.usage.changed = max(tx.usage.changed-len(r.key)-len(r.val)-recCost, 0)
		*r = rec{} // Its array may outlive it.
	}
	clear(tx.dirty[len(kept):])
	tx.dirty, tx.order = kept, nil
	if err := tx.stageGarbage(b, ids); err != nil {
		tx.db.fail(fmt.Errorf("spill: %w", err))
	}
	for id := range ids {
		if g := tx.blind(collection(tx.key[:0], prefixGarbage, id)); !g.dirty {
			tx.del(g)
		}
	}
}

// stageGarbage gives the index a batch of elements, with the records that make their collections garbage. The stored
// counters get the present sequence number, so that the ids are not used again after a crash (T5).
func (tx *Tx) stageGarbage(b *pebble.Batch, ids map[uint64]bool) error {
	var stored counters
	val, closer, err := tx.base.Get([]byte{prefixCounters})
	if err == nil {
		stored, err = decodeCounters(val)
		err = errors.Join(err, closer.Close())
	} else if errors.Is(err, pebble.ErrNotFound) {
		err = nil
	}
	stored.seq = tx.counters.seq
	err = errors.Join(err, b.Set([]byte{prefixCounters}, stored.append(nil), nil))
	for id := range ids {
		err = errors.Join(err, b.Set(collection(nil, prefixGarbage, id), anyGarbage(), nil))
	}
	if err != nil {
		return err
	}
	tx.closeIdle()
	tx.gaps.fill(b)
	tx.db.sweepBy(tx.now + litterFor.Milliseconds())
	tx.Compute(offloadSteps, func() { err = tx.db.index.Stage(b) }) // The index may stall its writers.
	return err
}

// eachChunk calls fn with copies of the records of a range, some at a time, until it fails. No walk is open
// meanwhile, so fn may change other records.
func (tx *Tx) eachChunk(k keyRange, fn func([]pair) error) error {
	for {
		chunk, more := tx.firstChunk(k)
		if len(chunk) == 0 {
			return nil
		}
		if err := fn(chunk); err != nil || !more {
			return err
		}
		k.lo = successor([]byte(chunk[len(chunk)-1].key))
	}
}

func (tx *Tx) firstChunk(k keyRange) (chunk []pair, more bool) {
	it, left := tx.walk(k.lo, k.hi, false), tx.db.chunkBytes()
	defer it.close()
	for left > 0 && it.next() {
		chunk, left = append(chunk, pair{string(it.key), bytes.Clone(it.val)}), left-len(it.key)-len(it.val)-recCost
	}
	return chunk, left <= 0
}

// allOf returns the range of a collection's records under a prefix.
func allOf(prefix byte, id uint64) keyRange {
	lo := collection(nil, prefix, id)
	return keyRange{lo: lo, hi: after(lo)}
}

// needsRefill reports whether changing so many elements in place would take too much memory, and copying those that
// stay is worth it and finds free space. The first element stands for the size of all.
func (tx *Tx) needsRefill(w *row, changed, staying int64) bool {
	if changed <= tx.db.pointDeletes || staying > maxRefillRatio*changed || tx.txn != nil || tx.cleared {
		return false
	}
	size, records := tx.firstBytes(collection(nil, prefixElement, w.id)), w.records()/w.count
	return changed*records*(size+recCost+elementCost) > int64(tx.db.maxUnitBytes/2) && tx.db.Prepared() && tx.db.hasSpace(tx.admitted+staying*records*size)
}

// refill moves a list, set or sorted set to a new id, where it has count elements, in bounded memory. keep is called for
// each old record in the ranges, and puts what stays. The caller marks the row as changed.
func (tx *Tx) refill(r *rec, count int64, keep func(next *row, p pair), ranges ...keyRange) {
	w, spiller := r.row, tx.Spiller()
	space := tx.reserveSpace(w, count)
	defer space.release()
	spiller.fits = space.fits
	next := &row{id: tx.newID(r)}
	for _, k := range ranges {
		_ = tx.eachChunk(k, func(chunk []pair) error { // It has no other errors than these.
			for _, p := range chunk {
				keep(next, p)
				spiller.Step()
			}
			space.elements -= int64(len(chunk))
			return nil
		})
	}
	tx.litter(w.id, w.kind, w.count)
	w.id, w.count, w.head = next.id, count, 0
}

// blindElement is element for what will be written without a look.
func (tx *Tx) blindElement(w *row, name string) *rec {
	tx.key = append(collection(tx.key[:0], prefixElement, w.id), name...)
	return tx.blind(tx.key)
}
