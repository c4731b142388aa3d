package db

import (
	"bytes"
	"encoding/binary"
)

// A range of a sorted set is adjacent by score or by name, but scattered in the other order, so no range deletion
// can remove it. If most members go, or too many for memory, the others move to a new id, and the old one is dropped as by Del.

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
	prefix, total := collection(nil, prefixScore, r.row.id), r.row.count
	tx.zmoveRest(r, prefix, tx.keyAt(prefix, start, total), tx.keyAt(prefix, stop+1, total), n)
	return n, nil
}

// ZPop removes up to n members with the lowest or the highest scores; n is positive. Afterwards it calls fn for each.
func (tx *Tx) ZPop(key []byte, highest bool, n int64, fn func(member []byte, s Score)) error {
	var gone []scored
	err := tx.ZRanks(key, 0, n-1, highest, func(m []byte, s Score) bool {
		tx.Hold(len(m))
		gone = append(gone, scored{m, s})
		return true
	})
	if len(gone) == 0 {
		return err
	}
	r, _ := tx.get(ZSet, key)
	if n = int64(len(gone)); !tx.movesRest(r.row, n) {
		tx.zremEach(r, gone)
	} else if all, last := allOf(prefixScore, r.row.id), scoreKey(nil, r.row.id, gone[n-1].score, gone[n-1].member); highest {
		tx.zmoveRest(r, all.lo, last, all.hi, n)
	} else {
		tx.zmoveRest(r, all.lo, all.lo, successor(last), n)
	}
	for _, m := range gone {
		fn(m.member, m.score)
	}
	return nil
}

// movesRest reports whether n members are best removed by moving the others.
func (tx *Tx) movesRest(w *row, n int64) bool {
	return n > tx.db.pointDeletes && n > w.count-n || tx.needsRefill(w, n, w.count-n)
}

// zremRange removes the members whose records of one order lie in [lo, hi).
func (tx *Tx) zremRange(r *rec, lo, hi []byte, order byte) int64 {
	w := r.row
	if few := tx.firstScored(lo, hi, tx.db.pointDeletes+1); int64(len(few)) <= tx.db.pointDeletes {
		return tx.zremEach(r, few)
	}
	prefix := collection(nil, order, w.id)
	n := tx.countRange(prefix, lo, hi, w.count)
	if !tx.movesRest(w, n) {
		return tx.zremEach(r, tx.firstScored(lo, hi, n))
	}
	tx.zmoveRest(r, prefix, lo, hi, n)
	return n
}

// firstScored returns the members of at most limit records in [lo, hi).
func (tx *Tx) firstScored(lo, hi []byte, limit int64) (list []scored) {
	it := tx.walk(lo, hi, false)
	defer it.close()
	for ; limit > 0 && it.next(); limit-- {
		m := scoredOf(bytes.Clone(it.key), it.val)
		tx.Hold(len(m.member))
		list = append(list, m)
	}
	return list
}

// scoredOf reads a record of either order.
func scoredOf(key, val []byte) scored {
	member, score := key[collectionPrefix:], val
	if key[0] == prefixScore {
		member, score = member[8:], member
	}
	return scored{member, Score(binary.BigEndian.Uint64(score))}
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

// zmoveRest removes the n members whose records under a prefix lie in [lo, hi), by moving the others.
func (tx *Tx) zmoveRest(r *rec, prefix, lo, hi []byte, n int64) {
	tx.refill(r, r.row.count-n, func(next *row, p pair) {
		m := scoredOf([]byte(p.key), p.val)
		tx.score(tx.blindElement(next, string(m.member)), next.id, m.member, m.score)
	}, keyRange{lo: prefix, hi: lo}, keyRange{lo: hi, hi: after(prefix)})
	tx.changed(r, 'z', "zrem")
}
