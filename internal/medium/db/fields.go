package db

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The times at which fields of a hash expire lie beside it, as a sorted set of their own (format.go).
// A field whose time has passed is overdue until it is removed (fieldsweep.go). Versions, snapshots
// and transactions remove none, and a turn only some, so every reader leaves them out by itself.

// MaxFieldExpiry is the latest time at which a field can expire, the latest that Redis's files hold.
const MaxFieldExpiry = 1<<48 - 1

// fieldTimes is the part of a hash's row that is about expiring fields. It is zero if there are none.
type fieldTimes struct {
	count int64 // count is the number of fields with an expiry, including overdue ones.
	due   int64 // No field expires before due, when the sweeper checks the hash.

	// At least living fields do not expire before until. These two are not stored.
	living, until int64
}

// timesID returns the id of the sorted set with the times of a hash's fields.
func (w *row) timesID() uint64 { return w.id | timesOfHash }

// timeKey returns the storage key of a field's record in the order of time.
func (w *row) timeKey(at int64, field []byte) []byte {
	return scoreKey(nil, w.timesID(), Score(at), field)
}

// timesEnd returns the first storage key after those of timeKey.
func (w *row) timesEnd() []byte { return after(collection(nil, prefixScore, w.timesID())) }

// fieldPassed is Passed for a field. A snapshot must not change when a replay begins or ends.
func (tx *Tx) fieldPassed(at int64) bool {
	passedInSnapshot := tx.frozen && at <= tx.now
	return at != 0 && (tx.Passed(at) || passedInSnapshot)
}

// mayBeOverdue reports whether a row is that of a hash that may have overdue fields.
func (tx *Tx) mayBeOverdue(w *row) bool { return w.times.due != 0 && tx.fieldPassed(w.times.due) }

// overdue reports whether a field of a hash is stored, but has expired.
func (tx *Tx) overdue(w *row, field []byte) bool {
	return tx.mayBeOverdue(w) && tx.fieldPassed(tx.fieldTime(w, field))
}

// fieldTime returns when a field expires, 0 for never.
func (tx *Tx) fieldTime(w *row, field []byte) int64 {
	if w.times.count == 0 {
		return 0
	}
	return tx.timeIn(tx.peekElement(&row{id: w.timesID()}, field))
}

// timeIn decodes the record of a field's expiry, which may be missing.
func (tx *Tx) timeIn(val []byte) int64 {
	if val == nil {
		return 0
	}
	at, err := decodeFieldTime(val)
	if err != nil {
		tx.db.fail(err)
	}
	return at
}

func decodeFieldTime(val []byte) (int64, error) {
	if len(val) != 8 || binary.BigEndian.Uint64(val)-1 >= MaxFieldExpiry {
		return 0, fmt.Errorf("expiry %.16x of a hash field: %w", val, atoll.ErrCorrupt)
	}
	return int64(binary.BigEndian.Uint64(val)), nil
}

// setFieldTime changes when a field expires; 0 is never. The caller marks the row as changed.
func (tx *Tx) setFieldTime(w *row, field []byte, at int64) {
	t := &w.times
	if at == 0 && t.count == 0 {
		return
	}
	tx.unpack(w)
	e := tx.element(&row{id: w.timesID()}, field)
	old := tx.timeIn(e.val)
	if old == at {
		return
	}
	if old != 0 {
		tx.del(tx.blind(w.timeKey(old, field)))
		t.count--
		if old >= t.until {
			t.living--
		}
	}
	if at == 0 {
		tx.del(e)
		if t.count == 0 {
			*t = fieldTimes{}
			tx.forgetTimeRanks(w)
		}
		return
	}
	tx.atLeast(formatFieldTimes)
	key := w.timeKey(at, field)
	if bytes.Compare(key, tx.nextOverdue) < 0 && bytes.HasPrefix(tx.nextOverdue, key[:9]) {
		tx.nextOverdue = nil
	}
	tx.put(tx.blind(key), nil)
	tx.put(e, binary.BigEndian.AppendUint64(nil, uint64(at)))
	t.count++
	if t.count == 1 || at < t.due {
		t.due = at
	}
}

// removeField removes a field that is stored, with its expiry.
func (tx *Tx) removeField(w *row, field []byte) {
	tx.setFieldTime(w, field, 0)
	tx.removeElement(w, field)
}

// CheckKind returns ErrType if a key holds another kind.
func (tx *Tx) CheckKind(kind Kind, key []byte) error {
	_, err := tx.get(kind, key)
	return err
}

// HExpires returns when a field expires, in ms since 1970, 0 for never, and whether the field exists.
func (tx *Tx) HExpires(key, field []byte) (at int64, ok bool, err error) {
	r, err := tx.getFor(Hash, key, field)
	if err != nil || r.row.kind == None {
		return 0, false, err
	}
	at = tx.fieldTime(r.row, field)
	if tx.fieldPassed(at) {
		return 0, false, nil
	}
	return at, at != 0 || tx.peekElement(r.row, field) != nil, nil
}

// HExpire sets when a field expires, in ms since 1970; 0 is never. It reports whether there is
// such a field. A time that has passed removes it.
func (tx *Tx) HExpire(key, field []byte, at int64) (bool, error) {
	old, ok, err := tx.HExpires(key, field)
	if !ok || at == 0 && old == 0 {
		return ok, err
	}
	event := "hpersist"
	if at != 0 {
		at, event = boundFieldTime(at), "hexpire"
		if tx.fieldPassed(at) {
			return tx.HDel(key, field)
		}
	}
	r := tx.find(tx.space(Hash), key)
	tx.setFieldTime(r.row, field, at)
	tx.changed(r, 'h', event)
	return true, nil
}

func boundFieldTime(at int64) int64 { return min(max(at, 1), MaxFieldExpiry) }

// HSetUntil is HSet for a field that is copied from elsewhere with its expiry; 0 is never. If that
// has passed, nothing is stored, and the field counts as new.
func (tx *Tx) HSetUntil(key, field []byte, v Value, at int64) (bool, error) {
	if at == 0 {
		return tx.HSet(key, field, v)
	}
	at = boundFieldTime(at)
	if tx.fieldPassed(at) {
		return true, nil
	}
	fresh, err := tx.HSet(key, field, v)
	if err == nil {
		tx.setFieldTime(tx.find(tx.space(Hash), key).row, field, at)
	}
	return fresh, err
}

// HChange is HSet, but a field that exists keeps its expiry.
func (tx *Tx) HChange(key, field []byte, v Value) (bool, error) {
	return tx.hset(key, field, v, "hset", true)
}

// FirstFieldExpiry returns when the first field of a hash expires; 0 if none does, or the key is
// no hash.
func (tx *Tx) FirstFieldExpiry(key []byte) int64 {
	r := tx.one(Hash, key)
	if r == nil || r.row.times.count == 0 {
		return 0
	}
	from := r.row.times.due
	if tx.mayBeOverdue(r.row) {
		from = tx.now + 1
	}
	it := tx.walk(r.row.timeKey(from, nil), r.row.timesEnd(), false)
	defer it.close()
	if !it.next() {
		return 0
	}
	return timeOfKey(it.key)
}

// timeOfKey returns the time in a timeKey.
func timeOfKey(key []byte) int64 { return int64(binary.BigEndian.Uint64(key[9:])) }

// EachField is Each for a hash, and also reports when each field expires; 0 is never.
func (tx *Tx) EachField(key []byte, low, high Bound, back bool, fn func(name []byte, v Value, at int64) bool) error {
	r, err := tx.get(Hash, key)
	if err == nil && r.row.kind != None {
		tx.eachField(r.row, low, high, back, fn)
	}
	return err
}

func (tx *Tx) eachField(w *row, low, high Bound, back bool, fn func(name []byte, v Value, at int64) bool) {
	fields := tx.elements(w, low, high, back)
	defer fields.close()
	var times *iter // times advances in step with fields, and covers a subset of them.
	more := w.times.count > 0
	if more {
		times = tx.elements(&row{id: w.timesID()}, low, high, back)
		defer times.close()
		more = times.next()
	}
	for fields.next() {
		var at int64
		if more && bytes.Equal(times.key[9:], fields.key[9:]) {
			at = tx.timeIn(times.val)
			more = times.next()
		}
		if !tx.fieldPassed(at) && !fn(append([]byte{}, fields.key[9:]...), append(Value(nil), fields.val...), at) {
			return
		}
	}
}

// length returns how many elements a collection has, without overdue fields.
func (tx *Tx) length(w *row) int64 {
	if !tx.mayBeOverdue(w) {
		return w.count
	}
	end := w.timeKey(tx.now+1, nil)
	var overdue int64
	it := tx.walk(tx.firstOverdue(w), end, false)
	defer it.close() // The walk may be aborted.
	for (overdue <= rankFar || !tx.hasRanks()) && it.next() {
		overdue++
	}
	it.close()
	if overdue > rankFar && tx.hasRanks() {
		overdue = tx.before(prefixScore, &row{id: w.timesID()}, string(end[9:]))
	}
	return w.count - overdue
}

// hasRanks reports whether DB.ranks describes what tx sees.
func (tx *Tx) hasRanks() bool { return tx.txn == nil && !tx.frozen }

// forgetTimeRanks frees the ranks that length may have made of a hash's times.
func (tx *Tx) forgetTimeRanks(w *row) {
	if tx.hasRanks() && len(tx.db.ranks) > 0 {
		delete(tx.db.ranks, string(collection(nil, prefixScore, w.timesID())))
	}
}

// drawFields returns n random unexpired fields of a large hash, sorted. It retries when it picks an overdue
// one, so most fields must be unexpired.
func (tx *Tx) drawFields(w *row, n int, rng *rand.Rand) (names [][]byte, values []Value) {
	drawn := make(map[int64]bool)
	for len(names) < n && tx.db.Err() == nil {
		if rank := rng.Int64N(w.count); !drawn[rank] {
			drawn[rank] = true
			if name := tx.nameAt(prefixElement, w, rank); !tx.overdue(w, name) {
				names = append(names, name)
			}
		}
	}
	slices.SortFunc(names, bytes.Compare)
	for _, name := range names {
		values = append(values, tx.element(w, name).val)
		tx.Hold(len(name) + len(values[len(values)-1]))
	}
	return names, values
}

// randomFields is Random for a hash that may have overdue fields.
func (tx *Tx) randomFields(w *row, n int, rng *rand.Rand) (names [][]byte, values []Value) {
	living := tx.length(w)
	if w.count > rankFar && int64(n) < living/(2*rankBlock)+2 && 2*living >= w.count && tx.hasRanks() {
		return tx.drawFields(w, n, rng)
	}
	pick, i := tx.choose(int(living), n, rng), 0
	tx.eachField(w, Bound{}, Bound{}, false, func(name []byte, v Value, _ int64) bool {
		if len(pick) > 0 && i == pick[0] {
			tx.Hold(len(name) + len(v))
			names, values, pick = append(names, name), append(values, v), pick[1:]
		}
		i++
		return len(pick) > 0
	})
	return names, values
}

// livingSample is how many living fields allOverdue counts, so that it need not look again for
// each one that is removed.
const livingSample = 256

// allOverdue reports whether a row is that of a hash with nothing but overdue fields.
func (tx *Tx) allOverdue(w *row) bool {
	t := &w.times
	if !tx.mayBeOverdue(w) || t.count < w.count {
		return false
	}
	if t.living <= 0 || t.until <= tx.now {
		it := tx.walk(w.timeKey(tx.now+1, nil), w.timesEnd(), true)
		defer it.close()
		for t.living = 0; t.living < livingSample && it.next(); t.living++ {
			t.until = timeOfKey(it.key)
		}
	}
	return t.living == 0
}

// FieldsExpire reports whether any hash of the snapshot has a field with an expiry.
func (s *Snapshot) FieldsExpire() bool {
	it := s.view.walk([]byte{prefixFieldsDue}, []byte{prefixFieldsDue + 1}, false)
	defer it.close()
	return it.next()
}
