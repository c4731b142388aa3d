package db

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Txn is a transaction: it sees the database as it was at Begin with its own
// changes, and nobody sees these before Commit.
type Txn struct {
	db    *DB
	timer *time.Timer
	// coarse says that changes of elements since it began were forgotten. It is of the turn.
	coarse bool

	mu      sync.Mutex
	over    error // why it has ended; nil while it is open
	snap    *pebble.Snapshot
	tx      Tx
	fns     []func(*Tx) error // what has changed something, in order
	begun   uint64            // the database's sequence number at Begin
	keys    [kinds]int64      // how many there were then
	seen    map[string]seen   // the rows it has read, as they were
	missed  map[missed]bool   // the elements it has asked for where there was no collection
	packed  map[string]bool   // the elements of packed rows that it has used, by storage key
	made    map[uint64]string // the collections it has made: id to row
	scanned bool              // it looked at what keys there are
	stale   bool              // and has left out one that its snapshot has, as expired
}

// seen is what a transaction knows of a row from its snapshot.
type seen struct {
	kind   Kind
	id     uint64
	undone bool // changes of it were taken back, and with them the notes of what was read
}

// missed is an element of a collection that was not there.
type missed struct {
	row, name string
	kind      Kind
}

// getFor is get for those who want one element and nothing else of a collection.
func (tx *Tx) getFor(kind Kind, key, name []byte) (*rec, error) {
	if tx.txn != nil {
		if r := tx.find(tx.space(kind), key); r.row.kind == None {
			tx.txn.missed[missed{r.key, string(name), kind}] = true
			tx.size += len(name) + recCost
			return r, nil
		}
	}
	return tx.get(kind, key)
}

// provisional marks the ids of collections that exist in a transaction only.
const provisional = 1 << 62

const (
	// txnMost is how many bytes a transaction may have read and written, about.
	txnMost = 256 << 20
	// changedMost is how many bytes DB.changed may have, and changeCost what an entry has
	// beside its key.
	changedMost = 8 << 20
	changeCost  = 48
)

// Begin starts a transaction that is rolled back if it is not committed in time.
func (db *DB) Begin(ctx context.Context, timeout time.Duration) (*Txn, error) {
	if db.version {
		return nil, fmt.Errorf("begin a transaction on a version: %w", atoll.ErrReadOnly)
	}
	if err := db.Err(); err != nil {
		return nil, err
	}
	t := &Txn{db: db, seen: make(map[string]seen), missed: make(map[missed]bool), made: make(map[uint64]string),
		packed: make(map[string]bool)}
	tx := db.Enter()
	if db.closed.Load() || db.Err() != nil {
		tx.Leave()
		return nil, cmp.Or(db.Err(), atoll.ErrClosed)
	}
	if len(tx.dirty) > 0 {
		tx.apply(false)
	}
	t.snap = db.index.NewSnapshot()
	t.tx = Tx{db: db, base: t.snap, txn: t, now: tx.now, recs: make(map[string]*rec), counters: tx.counters}
	t.begun, t.keys = tx.counters.seq, tx.counters.keys
	db.txns[t] = struct{}{}
	mark := tx.Leave()
	t.mu.Lock()
	t.timer = time.AfterFunc(timeout, func() { t.finish(ErrTxTimeout) })
	t.mu.Unlock()
	if err := db.Sync(ctx, mark); err != nil { // what it will see must last
		t.Rollback()
		return nil, err
	}
	return t, nil
}

// Run runs fn on the transaction's view. If fn returns no error it runs once more
// at Commit, so it must do the same each time: it may set variables outside, but
// not depend on what it has set. After an error nothing of it stays. When the
// transaction has grown too large, Run and Commit fail with atoll.ErrTooLarge.
func (t *Txn) Run(fn func(*Tx) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.over != nil {
		return t.over
	}
	if err := t.fits(); err != nil {
		return err
	}
	if !t.tx.claim(t.tx.size - t.tx.usage.largest) {
		return ErrMemory
	}
	defer func() { t.tx.lowerClaim(t.tx.size - t.tx.usage.largest) }() // What fn has gathered is gone.
	t.tx.Unit()
	t.tx.now, t.tx.usage.earlier = t.db.clock(), t.tx.usage.changed
	if err := t.tx.limited(limitChanges, func() error { return t.tx.call(fn) }); err != nil {
		if t.tx.wrote && t.db.Err() == nil && !t.tx.usage.torn {
			t.redo()
		}
		return err
	}
	if t.tx.wrote {
		t.fns = append(t.fns, fn)
		t.tx.size += recCost
	}
	return t.db.Err()
}

// fits fails if the transaction has more in memory than it may.
func (t *Txn) fits() error {
	if t.tx.usage.torn {
		return ErrMemory
	}
	if t.tx.size > txnMost {
		return fmt.Errorf("transaction has read and written more than %d MB: %w", txnMost>>20, atoll.ErrTooLarge)
	}
	return nil
}

// redo brings the view back to what the functions that succeeded have made.
func (t *Txn) redo() {
	for _, r := range t.tx.dirty {
		delete(t.tx.recs, r.key)
		if s, ok := t.seen[r.key]; ok {
			s.undone = true
			t.seen[r.key] = s
		}
	}
	for _, k := range t.tx.removed {
		t.tx.forgetRange(k)
	}
	t.tx.dirty, t.tx.order, t.tx.removed, t.tx.counters.keys = nil, nil, nil, t.keys
	size := t.tx.size
	for _, fn := range t.fns {
		_ = t.tx.call(fn) // it has succeeded on the same snapshot
	}
	t.tx.size = size
}

// Commit makes the changes, as one, and returns when they are durable on all
// copies. If others have changed since Begin what the transaction read or wrote
// (an element of a hash or set, else the whole key), it is rolled back with
// atoll.ErrConflict and may be tried again.
func (t *Txn) Commit(ctx context.Context) error {
	t.mu.Lock()
	if t.over != nil {
		defer t.mu.Unlock()
		return t.over
	}
	if len(t.fns) == 0 && !t.tx.usage.torn { // it has only read, all at one moment
		t.mu.Unlock()
		t.finish(ErrTxDone)
		return t.db.Err()
	}
	if err := t.db.Prepare(); err != nil {
		t.mu.Unlock()
		t.finish(ErrTxDone)
		return err
	}
	fns := t.fns
	mark, err := t.db.inTurn(func(tx *Tx) error {
		if err := t.fits(); err != nil {
			return err
		}
		if t.db.Replaying() {
			return ErrReplaying
		}
		if t.conflict(tx) {
			return fmt.Errorf("commit: %w", atoll.ErrConflict)
		}
		t.end(ErrTxDone) // The unit that repeats the changes needs the memory.
		return tx.Whole(func() error {
			for _, fn := range fns {
				tx.usage.gathered = 0
				if err := fn(tx); err != nil {
					return fmt.Errorf("commit: %v: %w", err, atoll.ErrConflict)
				}
			}
			return nil
		})
	})
	t.mu.Unlock()
	t.finish(ErrTxDone)
	if serr := t.db.Sync(ctx, mark); serr != nil {
		return serr
	}
	return err
}

// Rollback ends the transaction without a change. It may be called at any time.
func (t *Txn) Rollback() { t.finish(ErrTxDone) }

// finish ends the transaction for a reason, if it has not ended.
func (t *Txn) finish(why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil { // the database was closed as it began
		t.timer.Stop()
	}
	t.db.turn.Lock()
	defer t.db.turn.Unlock()
	t.end(why)
}

// end lets go of what the transaction holds. The caller has the turn.
func (t *Txn) end(why error) {
	if _, open := t.db.txns[t]; !open {
		return
	}
	delete(t.db.txns, t)
	if len(t.db.txns) == 0 {
		clear(t.db.changed)
		t.db.noted = 0
	}
	t.over = why
	t.tx.claimed.Release()
	t.fns, t.seen, t.missed, t.packed, t.made, t.tx.recs, t.tx.dirty = nil, nil, nil, nil, nil, nil, nil
	t.tx.order, t.tx.spare, t.tx.blank = nil, nil, nil
	if err := t.snap.Close(); err != nil {
		t.db.fail(fmt.Errorf("close a snapshot: %w", err))
	}
}

// noteChange notes for the open transactions that an element was changed. When there are too many
// notes the older half goes, and who began before the last of these is judged by whole keys.
func (db *DB) noteChange(key string, seq uint64) {
	if db.changed[key] == 0 {
		db.noted += len(key) + changeCost
	}
	db.changed[key] = seq
	for db.noted > changedMost {
		all := slices.Sorted(maps.Values(db.changed))
		last := all[len(all)/2]
		for key, seq := range db.changed {
			if seq <= last {
				delete(db.changed, key)
				db.noted -= len(key) + changeCost
			}
		}
		for t := range db.txns {
			t.coarse = t.coarse || t.begun < last
		}
	}
}

// conflict reports whether what the transaction has read or written was changed
// since it began. The caller has the turn.
func (t *Txn) conflict(tx *Tx) bool {
	defer tx.purge()() // Otherwise a concealed key would conflict at every try.
	if t.scanned {
		tx.sweepExpired()
		if t.stale || t.db.shaped > t.begun {
			return true
		}
	}
	for key, s := range t.seen {
		now := tx.find(key[1], []byte(key[2:])).row
		mine := t.tx.recs[key]
		// Whether a collection is left when elements were removed depends on all others.
		whole := t.coarse || s.undone || mine == nil || mine.row.whole || t.scanned && mine.dirty
		switch {
		case now.kind != s.kind:
			// Two may begin the same collection, if they put different things in it.
			// One that is older came by Rename, and nobody knows of its elements.
			if s.kind != None || now.kind < Hash || whole || mine.row.kind != now.kind || now.id <= t.begun {
				return true
			}
		case now.kind == None:
		case now.kind != String && now.id != s.id:
			return true
		case tx.mayBeOverdue(now): // only their removal would tell which fields have expired
			return true
		case now.kind <= List || whole:
			if now.seq > t.begun {
				return true
			}
		}
	}
	return t.elementsChanged(tx)
}

// elementsChanged looks for changes of single elements.
func (t *Txn) elementsChanged(tx *Tx) bool {
	for m := range t.missed {
		now := tx.find(m.row[1], []byte(m.row[2:])).row
		if now.kind == None || t.seen[m.row].kind != None { // it had removed the key itself
			continue
		}
		if now.kind != m.kind || t.db.changed[string(collection(nil, prefixElement, now.id))+m.name] > t.begun {
			return true
		}
	}
	if len(t.db.changed) == 0 {
		return false
	}
	names := make(map[string]uint64) // provisional beginnings of keys, and what is there now
	for id, key := range t.made {
		names[string(collection(nil, prefixElement, id))] = tx.find(key[1], []byte(key[2:])).row.id
	}
	for key := range t.packed {
		if t.db.changed[key] > t.begun {
			return true
		}
	}
	for key, r := range t.tx.recs {
		if key[0] != prefixElement || r.unpacked {
			continue
		}
		if id := names[key[:9]]; id != 0 {
			key = string(collection(nil, prefixElement, id)) + key[9:]
		}
		if t.db.changed[key] > t.begun {
			return true
		}
	}
	return false
}
