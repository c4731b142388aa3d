package db

import (
	"hash/maphash"
	"maps"
)

// KeyState captures a key so that Unchanged can detect later changes. Unlike Version, it ignores fields that
// expire meanwhile.
type KeyState struct {
	version uint64

	// The rest is set if the name has a hash with expiring fields.
	id     uint64
	expire int64
	others uint64 // others is the version of the key's other kinds, in a split database.
	seed   maphash.Seed
	sums   map[int64]uint64 // sums is the result of fieldSums.
}

// State returns the state of all that a name holds. It reads all fields of a hash in which some expire.
// Transactions must not call it.
func (tx *Tx) State(name []byte) KeyState {
	s := KeyState{version: tx.Version(None, name)}
	if w, others := tx.hashAndOthers(name); w != nil && w.times.count > 0 {
		s.id, s.expire, s.others, s.seed = w.id, w.expire, others, maphash.MakeSeed()
		s.sums = tx.fieldSums(w, s.seed)
	}
	return s
}

// Unchanged reports whether a name holds what it did at State, but for fields that have expired.
// A hash that was replaced has changed, even if its fields are the same.
func (tx *Tx) Unchanged(name []byte, s KeyState) bool {
	if tx.Version(None, name) == s.version {
		return true
	}
	w, others := tx.hashAndOthers(name)
	if w == nil || w.id != s.id || w.expire != s.expire || others != s.others {
		return false
	}
	living := maps.Clone(s.sums)
	maps.DeleteFunc(living, func(at int64, _ uint64) bool { return tx.fieldPassed(at) })
	return maps.Equal(living, tx.fieldSums(w, s.seed))
}

// hashAndOthers returns the row of a name's hash, nil if it has none, and the version of the rest.
func (tx *Tx) hashAndOthers(name []byte) (hash *row, others uint64) {
	for _, r := range tx.rows(None, name) {
		if r.row.kind == Hash {
			hash = r.row
		} else {
			others = max(others, r.row.seq)
		}
	}
	return hash, others
}

// fieldSums returns, for each time of expiry, a checksum of the living fields that have it.
func (tx *Tx) fieldSums(w *row, seed maphash.Seed) map[int64]uint64 {
	sums := make(map[int64]uint64)
	tx.eachField(w, Bound{}, Bound{}, false, func(name []byte, v Value, at int64) bool {
		if _, known := sums[at]; !known {
			tx.Hold(0)
		}
		sums[at] += maphash.Comparable(seed, [2]uint64{maphash.Bytes(seed, name), maphash.Bytes(seed, v)})
		return true
	})
	return sums
}
