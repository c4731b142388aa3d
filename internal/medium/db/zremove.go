package db

import (
	"bytes"
	"encoding/binary"
)

// A range of a sorted set is adjacent by score or by name, but scattered in the other order, so no range deletion
// can remove it. If most members go, the others move to a new id, and the old one is dropped as by Del.

// scored is a member of a sorted set.
type scored struct {
	member []byte
	score  Score
}

// ZRemScores removes the members with scores from low to high, both included, and returns how many there were.
func (tx *Tx) ZRemScores(key []byte, low, high Score) (int64, error) {
	r, err := tx.get(ZSet, key)
	if r.row.whole = true; err != nil || r.row.kind == None || low > high {
		return 0, err
	}
	return tx.zremRange(r, scoreKey(nil, r.row.id, low, nil), after(scoreKey(nil, r.row.id, high, nil)), prefixScore), nil
}

// ZRemNames removes the members with names from one bound to the other, and returns how many there were.
func (tx *Tx) ZRemNames(key []byte, low, high Bound) (int64, error) {
	r, err := tx.get(ZSet, key)
	if r.row.whole = true; err != nil || r.row.kind == None {
		return 0, err
	}
	lo, hi := nameRange(collection(nil, prefixElement, r.row.id), low, high)
	return tx.zremRange(r, lo, hi, prefixElement), nil
}

// ZRemRanks removes the members with ranks from start to stop, both included, and returns how many there were.
// Negative ranks count from the end.
func (tx *Tx) ZRemRanks(key []byte, start, stop int64) (int64, error) {
	r, err := tx.get(ZSet, key)
	r.row.whole = true
	if start, stop = Clamp(start, stop, r.row.count); err != nil || start > stop {
		return 0, err
	}
	n := stop - start + 1
	if !tx.movesRest(r.row, n) {
		var gone []scored
		err = tx.ZRanks(key, start, stop, false, func(m []byte, s Score) bool {
			tx.Hold(len(m))
			gone = append(gone, scored{m, s})
			return true
		})
		return tx.zremEach(r, gone), err
	}
	lo := collection(nil, prefixScore, r.row.id)
	kept := tx.appendScored(nil, lo, after(lo), false, start)
	tx.zkeepOnly(r, tx.appendScored(kept, lo, after(lo), true, r.row.count-1-stop))
	return n, nil
}

// movesRest reports whether n members are best removed by moving the others.
func (tx *Tx) movesRest(w *row, n int64) bool { return n > tx.db.pointDeletes && n > w.count-n }

// zremRange removes the members whose records of one order lie in [lo, hi).
func (tx *Tx) zremRange(r *rec, lo, hi []byte, order byte) int64 {
	w := r.row
	if few := tx.appendScored(nil, lo, hi, false, tx.db.pointDeletes+1); int64(len(few)) <= tx.db.pointDeletes {
		return tx.zremEach(r, few)
	}
	prefix := collection(nil, order, w.id)
	n := tx.countRange(prefix, lo, hi, w.count)
	if !tx.movesRest(w, n) {
		return tx.zremEach(r, tx.appendScored(nil, lo, hi, false, n))
	}
	kept := tx.appendScored(nil, prefix, lo, false, w.count)
	tx.zkeepOnly(r, tx.appendScored(kept, hi, after(prefix), false, w.count))
	return n
}

// appendScored appends the members of at most limit records in [lo, hi), which may be of either order.
func (tx *Tx) appendScored(list []scored, lo, hi []byte, back bool, limit int64) []scored {
	it := tx.walk(lo, hi, back)
	defer it.close()
	for ; limit > 0 && it.next(); limit-- {
		member, score := it.key[collectionPrefix:], it.val
		if it.key[0] == prefixScore {
			member, score = member[8:], member
		}
		tx.Hold(len(member))
		list = append(list, scored{bytes.Clone(member), Score(binary.BigEndian.Uint64(score))})
	}
	return list
}

// zremEach removes members that are there, and returns their number.
func (tx *Tx) zremEach(r *rec, gone []scored) int64 {
	for _, m := range gone {
		tx.del(tx.element(r.row, m.member))
		tx.del(tx.blind(scoreKey(tx.key[:0], r.row.id, m.score, m.member)))
	}
	if r.row.count -= int64(len(gone)); len(gone) > 0 {
		tx.changed(r, 'z', "zrem")
	}
	return int64(len(gone))
}

// zkeepOnly removes all members but the given ones.
func (tx *Tx) zkeepOnly(r *rec, kept []scored) {
	w := r.row
	tx.litter(w.id, ZSet, w.count)
	w.id, w.count = tx.newID(r), int64(len(kept))
	for _, m := range kept {
		tx.score(tx.blind(append(collection(tx.key[:0], prefixElement, w.id), m.member...)), w.id, m.member, m.score)
	}
	tx.changed(r, 'z', "zrem")
}
