package db

import (
	"hash/maphash"
	"maps"
)

// KeyState captures a key so that Unchanged can detect later changes. Unlike Version, it ignores fields that
// expire meanwhile, and covers the groups of a stream.
type KeyState struct {
	version uint64
	seed    maphash.Seed
	groups  uint64 // groups is the result of groupSum.

	// The rest is set if the name has a hash with expiring fields.
	id     uint64
	expire int64
	others uint64           // others is the version of the key's other kinds, in a split database.
	sums   map[int64]uint64 // sums is the result of fieldSums.
}

// State returns the state of all that a name holds. It reads all fields of a hash in which some expire, and all
// pending entries of a stream. Transactions must not call it.
func (tx *Tx) State(name []byte) KeyState {
	s := KeyState{version: tx.Version(None, name), seed: maphash.MakeSeed()}
	s.groups = tx.groupSum(name, s.seed)
	if w, others := tx.hashAndOthers(name); w != nil && w.times.count > 0 {
		s.id, s.expire, s.others = tx.wear.origin(w.id), w.expire, others
		s.sums = tx.fieldSums(w, s.seed)
	}
	return s
}

// Unchanged reports whether a name holds what it did at State, but for fields that have expired.
// A hash that was replaced has changed, even if its fields are the same.
func (tx *Tx) Unchanged(name []byte, s KeyState) bool {
	if tx.groupSum(name, s.seed) != s.groups {
		return false
	}
	if tx.Version(None, name) == s.version {
		return true
	}
	w, others := tx.hashAndOthers(name)
	if s.sums == nil || others != s.others {
		return false
	}
	living := maps.Clone(s.sums)
	maps.DeleteFunc(living, func(at int64, _ uint64) bool { return tx.fieldPassed(at) })
	if w == nil {
		return len(living) == 0
	}
	return tx.wear.origin(w.id) == s.id && w.expire == s.expire && maps.Equal(living, tx.fieldSums(w, s.seed))
}

// groupSum returns a checksum of a stream's groups, consumers and pending entries, or 0 if a name has none. It leaves
// out when consumers were seen, which every poll changes.
func (tx *Tx) groupSum(name []byte, seed maphash.Seed) (sum uint64) {
	s, _ := tx.Entries(name, false) // Other kinds have no groups.
	if s == nil {
		return 0
	}
	type record struct {
		group, consumer uint64
		kind            string
		id              StreamID
		a, b            int64
	}
	for _, g := range s.groups() {
		group := maphash.Bytes(seed, g.Name)
		add := func(kind string, consumer []byte, id StreamID, a, b int64) bool {
			sum += maphash.Comparable(seed, record{group, maphash.Bytes(seed, consumer), kind, id, a, b})
			return true
		}
		add("group", nil, g.Last, g.Read, g.Pending)
		tx.eachNamed(g.id, func(consumer, _ []byte) { add("consumer", consumer, StreamID{}, 0, 0) })
		g.Deliveries(StreamID{}, MaxStreamID(), func(id StreamID, d Delivery) bool { return add("entry", d.Consumer, id, d.Time, d.Count) })
	}
	return sum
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
