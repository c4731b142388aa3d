package resp

import (
	"slices"

	"github.com/atollstore/atoll/internal/medium/db"
)

// lookupSteps is about how many steps of a scan cost as much as one lookup.
const lookupSteps = 8

// operand is a set or sorted set in an intersection, union or difference. Its kind has been checked, so reading it
// cannot fail.
type operand struct {
	key  []byte
	kind db.Kind
	size int64
}

// operandsOf returns the sets under keys, and the index of the smallest. With sorted, they may be sorted sets.
func operandsOf(tx *db.Tx, keys [][]byte, sorted bool) (all []operand, smallest int, err error) {
	all = make([]operand, len(keys))
	for i, key := range keys {
		o := operand{key: key, kind: db.Set}
		if sorted && tx.Exists(db.ZSet, key) {
			o.kind = db.ZSet
		}
		if o.size, err = tx.Len(o.kind, key); err != nil {
			return nil, 0, err
		}
		all[i] = o
		if o.size < all[smallest].size {
			smallest = i
		}
	}
	return all, smallest, nil
}

func (o operand) each(tx *db.Tx, fn func(member []byte, v db.Value) bool) {
	_ = tx.Each(o.kind, o.key, db.Bound{}, db.Bound{}, false, fn)
}

// find looks a member up. Its score means nothing in a plain set.
func (o operand) find(tx *db.Tx, member []byte) (s db.Score, ok bool) {
	if o.kind == db.ZSet {
		s, ok, _ = tx.ZScore(o.key, member)
	} else {
		ok, _ = tx.SHas(o.key, member)
	}
	return s, ok
}

// intersect calls fn for the common members, at most limit unless that is 0, and counts them. It scans only the smallest operand.
func intersect(tx *db.Tx, all []operand, smallest, limit int, fn func(member []byte)) (n int64) {
	others := slices.Concat(all[:smallest], all[smallest+1:])
	all[smallest].each(tx, func(m []byte, _ db.Value) bool {
		for _, o := range others {
			if _, ok := o.find(tx, m); !ok {
				return true
			}
		}
		fn(m)
		n++
		return n != int64(limit)
	})
	return n
}

// difference returns the members that only the first operand has. It scans the smaller operands, and looks into the others.
func difference(tx *db.Tx, all []operand) (members [][]byte) {
	left := make(map[string]bool)
	all[0].each(tx, func(m []byte, _ db.Value) bool {
		tx.Hold(2 * len(m))
		members, left[string(m)] = append(members, m), true
		return true
	})
	for _, o := range all[1:] {
		if o.size < int64(len(members)) {
			o.each(tx, func(m []byte, _ db.Value) bool { delete(left, string(m)); return true })
		} else {
			members = slices.DeleteFunc(members, func(m []byte) bool { _, ok := o.find(tx, m); return ok })
		}
	}
	return slices.DeleteFunc(members, func(m []byte) bool { tx.Step(1); return !left[string(m)] })
}

// scoresOf reads an operand; the members of a plain set have the score 1. Unless wanted is nil, members that
// it lacks may be left out.
func (c *conn) scoresOf(tx *db.Tx, o operand, wanted map[string]db.Score) map[string]db.Score {
	scores, one := make(map[string]db.Score), db.FloatScore(1)
	if c.db.DB.Split() {
		one = db.IntScore(1)
	}
	add := func(member string, s db.Score) {
		if o.kind == db.Set {
			s = one
		}
		tx.Hold(len(member))
		scores[member] = s
	}
	if wanted == nil || o.size <= lookupSteps*int64(len(wanted)) {
		o.each(tx, func(m []byte, v db.Value) bool { add(string(m), db.ScoreOf(v)); return true })
		return scores
	}
	for m := range wanted {
		if s, ok := o.find(tx, []byte(m)); ok {
			add(m, s)
		}
	}
	return scores
}
