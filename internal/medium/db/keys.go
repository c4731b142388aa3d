package db

import (
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Commands on keys of any kind. In a split database a name may have a key of each
// kind: the argument kind chooses one; None means whatever there is, in the order
// of the kinds. In a unified one it is a condition, and None means any.

// findKey is find for those who ask about a key as a whole.
func (tx *Tx) findKey(space byte, name []byte) *rec {
	r := tx.find(space, name)
	r.row.whole = true
	return r
}

// rows returns the recs of what a name holds.
func (tx *Tx) rows(kind Kind, name []byte) []*rec {
	if !tx.db.split {
		if r := tx.findKey(0, name); r.row.kind != None && (kind == None || kind == r.row.kind) {
			return []*rec{r}
		}
		return nil
	}
	var list []*rec
	for k := String; k < kinds; k++ {
		if kind != None && kind != k {
			continue
		}
		if r := tx.findKey(byte(k), name); r.row.kind != None {
			list = append(list, r)
		}
	}
	return list
}

// one returns the first of rows without allocating, or nil.
func (tx *Tx) one(kind Kind, name []byte) *rec {
	if !tx.db.split {
		if r := tx.findKey(0, name); r.row.kind != None && (kind == None || kind == r.row.kind) {
			return r
		}
		return nil
	}
	for k := String; k < kinds; k++ {
		if kind == None || kind == k {
			if r := tx.findKey(byte(k), name); r.row.kind != None {
				return r
			}
		}
	}
	return nil
}

// Kind returns what a name holds: None if nothing, in a split database the first.
func (tx *Tx) Kind(name []byte) Kind {
	if r := tx.one(None, name); r != nil {
		return r.row.kind
	}
	return None
}

// Exists reports whether there is a key.
func (tx *Tx) Exists(kind Kind, name []byte) bool { return tx.one(kind, name) != nil }

// Version returns a number for the state of a key. While it stays the same so did the key, and
// one that is missing was never there in between. When very many missing keys are asked about,
// the number of one may change without a reason. It is not for transactions.
func (tx *Tx) Version(kind Kind, name []byte) uint64 {
	var last uint64
	for _, r := range tx.rows(kind, name) {
		last = max(last, r.row.seq)
	}
	if last == 0 {
		return tx.absent.number(tx.shelf.hash(name))
	}
	return last
}

// absences numbers the times for which keys are missing, by the hashes of their names.
type absences struct {
	last uint64 // counts down, away from sequence numbers
	of   map[uint64]uint64
}

const maxAbsences = 64 << 10

func (a *absences) number(hash uint64) uint64 {
	if a.of[hash] == 0 {
		if a.of == nil {
			a.of = make(map[uint64]uint64)
		}
		if len(a.of) >= maxAbsences {
			maps.DeleteFunc(a.of, func(_, n uint64) bool { return n-a.last >= maxAbsences/2 })
		}
		a.last--
		a.of[hash] = a.last
	}
	return a.of[hash]
}

// Del removes a key and reports whether there was one.
func (tx *Tx) Del(kind Kind, name []byte) bool {
	defer tx.purge()()
	if !tx.db.split {
		r := tx.one(kind, name)
		if r != nil {
			tx.drop(r)
			tx.event('g', "del", r)
		}
		return r != nil
	}
	list := tx.rows(kind, name)
	for _, r := range list {
		tx.drop(r)
		tx.event('g', "del", r)
	}
	return len(list) > 0
}

// Expire sets when a key expires, in ms since 1970; 0 is never. It reports whether
// there is a key. A time that has passed removes it.
func (tx *Tx) Expire(kind Kind, name []byte, at int64) bool {
	list := tx.rows(kind, name)
	for _, r := range list {
		switch {
		case at != 0 && tx.Passed(at):
			tx.drop(r)
			tx.event('g', "del", r)
			continue
		case at == 0 && r.row.expire == 0:
			continue
		case at == 0:
			r.row.expire = 0
			tx.changed(r, 'g', "persist")
		default:
			r.row.expire = at
			tx.changed(r, 'g', "expire")
		}
	}
	return len(list) > 0
}

// Expires returns when a key expires, in ms since 1970, 0 for never, and whether
// there is a key.
func (tx *Tx) Expires(kind Kind, name []byte) (at int64, ok bool) {
	r := tx.one(kind, name)
	if r == nil {
		return 0, false
	}
	return r.row.expire, true
}

// Rename gives what a key holds, with its expiry, to another name, whose own is
// removed. It costs the same for all sizes. ErrNoKey if there is no such key.
func (tx *Tx) Rename(kind Kind, from, to []byte) error {
	list := tx.rows(kind, from)
	if len(list) == 0 {
		return ErrNoKey
	}
	if string(from) == string(to) {
		return nil
	}
	for _, r := range list {
		w := *r.row
		d := tx.find(tx.space(w.kind), to)
		tx.drop(d)
		*d.row = row{kind: w.kind, expire: w.expire, val: w.val, id: w.id, count: w.count, head: w.head, stream: w.stream, times: w.times,
			packed: w.packed, indexed: d.row.indexed, dueIndexed: d.row.dueIndexed, whole: true}
		tx.counters.keys[w.kind]++
		*r.row = row{indexed: r.row.indexed, dueIndexed: r.row.dueIndexed, whole: true} // not dropped: the elements live on
		tx.counters.keys[w.kind]--
		tx.shape()
		tx.touch(r)
		tx.event('g', "rename_from", r)
		tx.changed(d, 'g', "rename_to")
	}
	return nil
}

// Names walks over the keys of a kind in the order of their names, or backwards,
// until fn returns false. In a unified database None means all kinds; in a split
// one it means strings. fn must not change anything, nor keep name.
func (tx *Tx) Names(kind Kind, low, high Bound, back bool, fn func(name []byte, kind Kind) bool) {
	if tx.txn != nil {
		tx.txn.scanned = true
	}
	space := byte(0)
	if tx.db.split {
		space = byte(max(kind, String))
	}
	lo, hi := nameRange([]byte{prefixRow, space}, low, high)
	it := tx.walk(lo, hi, back)
	defer it.close()
	for next := it.skippingGaps(hi); next(); {
		k := kindOf(it.val)
		if !tx.db.split && kind != None && k != kind {
			continue
		}
		if it.val[0]&(expires|fieldsExpire) != 0 {
			if w, err := decodeRow(it.val); err != nil || w.expire != 0 && tx.Passed(w.expire) || tx.allOverdue(w) {
				if tx.txn != nil { // others may have prolonged its life in time
					tx.txn.stale = true
				}
				continue
			}
		}
		if !fn(it.key[2:], k) {
			return
		}
	}
}

// RandomName returns a name somewhere among the keys, nil if there are none. Among
// a few, each is equally likely.
func (tx *Tx) RandomName(rng *rand.Rand) []byte {
	kind := None
	if tx.db.split {
		for kind = String; kind < Stream && tx.counters.keys[kind] == 0; kind++ {
		}
	}
	var found []byte
	pick := func(low Bound, back bool, skip int) []byte {
		found = nil
		tx.Names(kind, low, Bound{}, back, func(name []byte, _ Kind) bool {
			found = append([]byte{}, name...)
			skip--
			return skip >= 0
		})
		return found
	}
	n := tx.Keys(kind)
	if n <= rankFar {
		return pick(Bound{}, false, rng.IntN(int(max(n, 1))))
	}
	last := pick(Bound{}, true, 0)
	place := between(pick(Bound{}, false, 0), last, rng)
	if name := pick(Bound{Name: place}, false, rng.IntN(64)); name != nil {
		return name
	}
	return last
}

// Clear removes all keys, at the same cost for any number, and returns how many there were
// when that is durable on all copies.
func (db *DB) Clear(ctx context.Context) (n int64, err error) {
	if db.version {
		return 0, fmt.Errorf("clear a version: %w", atoll.ErrReadOnly)
	}
	if err := db.Prepare(); err != nil {
		return 0, err
	}
	err = db.run(ctx, func(tx *Tx) (err error) {
		if db.Replaying() {
			return ErrReplaying
		}
		n, err = tx.Clear()
		return err
	})
	return n, err
}

// Clear removes all keys and returns how many there were. In a transaction they are all in
// memory until that ends, so too many are atoll.ErrTooLarge and nothing is done.
func (tx *Tx) Clear() (int64, error) {
	n := tx.Keys(None)
	if n > clearMost && tx.txn != nil {
		return 0, fmt.Errorf("remove %d keys in a transaction, where %d is the most; flush outside of it: %w", n, clearMost, atoll.ErrTooLarge)
	}
	if tx.txn == nil {
		defer tx.db.missed()
	}
	if (n > clearEach || tx.unconfirmed() != span{}) && tx.txn == nil { // Names would miss concealed keys.
		tx.clearAll()
		return n, nil
	}
	var names [][]byte
	collect := func(name []byte, kind Kind) bool {
		names = append(names, append([]byte{tx.space(kind)}, name...))
		return true
	}
	for k := String; k < kinds; k++ {
		tx.Names(k, Bound{}, Bound{}, false, collect)
	}
	for _, name := range names {
		tx.drop(tx.findRow(name[0], name[1:], false))
	}
	return n, nil
}

// Up to clearEach keys are removed one by one, and up to clearMost where there is no other way.
const (
	clearEach = 1000
	clearMost = 100_000
)

// clearable are the first bytes of the records that Clear removes.
var clearable = []byte{prefixElement, prefixGarbage, prefixRow, prefixScore, prefixExpiry, prefixFieldsDue}

// hidden reports whether what Pebble has under a storage key is removed by a clearAll
// that is not applied yet.
func (tx *Tx) hidden(key []byte) bool { return tx.cleared && slices.Contains(clearable, key[0]) }

// clearAll removes everything by ranges, which go into the batch of the unit.
func (tx *Tx) clearAll() {
	tx.shape()
	tx.beforeClear()
	tx.cleared, tx.counters.keys = true, [kinds]int64{}
	tx.dirty, tx.order = slices.DeleteFunc(tx.dirty, func(r *rec) bool { return tx.hidden([]byte(r.key[:1])) }), nil
	clear(tx.recs)
	tx.size, tx.appliedSize = 0, 0
	for _, r := range tx.dirty {
		tx.recs[r.key] = r
	}
	tx.put(tx.blind([]byte{prefixCounters}), nil) // so that there is a change; apply writes the value
	clear(tx.db.drafts)
	clear(tx.db.ranks)
	tx.db.pending = pendingIndexes{}
}

// writeClear begins a batch with the ranges of clearAll.
func (tx *Tx) writeClear(b *pebble.Batch) {
	for _, prefix := range clearable {
		if err := b.DeleteRange([]byte{prefix}, []byte{prefix + 1}, nil); err != nil {
			tx.db.fail(fmt.Errorf("clear: %w", err))
		}
	}
	tx.deleted += tx.rangeBytes([]byte{0}, []byte{0xff}, math.MaxInt64)
	tx.cleared = false
	tx.db.census.indexed, tx.db.census.counted = expiries{}, true
	if tx.writes != nil {
		tx.writes.noteAll()
	}
	tx.shelf.clear()
	tx.shelf.known = known{all: true}
}
