package db

import "encoding/binary"

// notedFor is how long a database remembers which transactions were committed, in ms.
const notedFor = 7 * 24 * 3600 * 1000

// Note remembers in this unit that it was done, under an id of the caller's. It returns
// false, and the unit must not be done, if the id was used before. So a client that got
// no answer can ask with Noted, of whatever process has the database then. Ids are
// forgotten after a week.
func (tx *Tx) Note(id []byte) bool { return tx.note(id, 1) == nil }

// Noted reports whether a unit with this id was done. If it was not it never will be.
func (tx *Tx) Noted(id []byte) bool {
	was := tx.note(id, 0)
	return len(was) > 8 && was[8] == 1
}

// note notes an id with whether it is done, unless it is known, and returns what was.
func (tx *Tx) note(id []byte, done byte) (was []byte) {
	r := tx.load(append([]byte{prefixNoted, 0}, id...))
	if r.val != nil || tx.db.version {
		return r.val
	}
	now := binary.BigEndian.AppendUint64(nil, uint64(tx.now))
	tx.set(tx.blind(notedKey(now, id)), []byte{})
	tx.set(r, append(now, done))
	tx.forgetNoted(2)
	return nil
}

// set stores a record that is of no collection; nil removes it.
func (tx *Tx) set(r *rec, val []byte) {
	tx.size += len(val)
	r.val = val
	tx.touch(r)
}

func notedKey(time, id []byte) []byte { return append(append([]byte{prefixNoted, 1}, time...), id...) }

// forgetNoted forgets a few ids that are too old: more than come, so that all go.
func (tx *Tx) forgetNoted(n int) {
	if tx.txn != nil {
		return // it runs again at Commit
	}
	var old [][]byte
	it := tx.walk([]byte{prefixNoted, 1}, notedKey(binary.BigEndian.AppendUint64(nil, uint64(max(0, tx.now-notedFor))), nil), false)
	for len(old) < n && it.next() {
		old = append(old, append([]byte(nil), it.key...))
	}
	it.close()
	for _, key := range old {
		tx.set(tx.blind(key), nil)
		tx.set(tx.load(append([]byte{prefixNoted, 0}, key[10:]...)), nil)
	}
}
