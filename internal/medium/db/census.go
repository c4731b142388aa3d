package db

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"sync"
	"sync/atomic"
)

// How many keys expire is not stored. It is counted in the index of expiries when somebody first
// asks, outside of the turn, and kept up to date from then on.

// Census holds a database's key statistics.
type Census struct {
	Keys     int64
	Expiring int64 // Expiring counts the keys that have an expiry.
	MeanTTL  int64 // MeanTTL is the mean TTL of those keys, in ms.
	// ExpiringFields is how many hashes have fields that expire.
	ExpiringFields int64
	// Counted is false, and all but Keys are 0, until CountExpiring has finished.
	Counted bool
}

// expiries holds a count of expiry times and their sum, as a 128-bit number that wraps around.
type expiries struct {
	n         int64
	high, low uint64
	hashes    int64 // hashes separately counts the hashes with fields that expire.
}

func (e *expiries) add(o expiries) {
	var carry uint64
	e.low, carry = bits.Add64(e.low, o.low, 0)
	e.n, e.high, e.hashes = e.n+o.n, e.high+o.high+carry, e.hashes+o.hashes
}

// move notes that a key expires at another time; 0 is never.
func (e *expiries) move(from, to int64) {
	if from > 0 {
		e.add(expiries{-1, math.MaxUint64, uint64(-from), 0})
	}
	if to > 0 {
		e.add(expiries{1, 0, uint64(to), 0})
	}
}

// moveHash is move for the time at which the fields of a hash are due.
func (e *expiries) moveHash(from, to int64) { e.hashes += min(to, 1) - min(from, 1) }

// census tracks the count of expiring keys.
type census struct {
	start sync.Once
	done  chan struct{}
	// expired is how many keys were removed because their time had come.
	expired       atomic.Int64
	expiredFields atomic.Int64

	// The turn guards these fields. Until counted is set, indexed has only the changes since the count began.
	indexed expiries
	counted bool
}

// CountExpiring begins to count the keys that expire, unless that was done before. The channel is
// closed when the count is complete or the database has failed.
func (db *DB) CountExpiring() <-chan struct{} {
	c := &db.census
	c.start.Do(func() {
		c.done = make(chan struct{})
		go func() { // Close waits for this goroutine, which counts as a reader.
			defer close(c.done)
			db.countExpiring()
		}()
	})
	return c.done
}

func (db *DB) countExpiring() {
	c, tx := &db.census, db.Enter()
	if db.Err() != nil || c.counted {
		tx.Leave()
		return
	}
	c.indexed = expiries{}
	reader := checker{db: db, snap: db.index.NewSnapshot()}
	db.readers.Add(1)
	tx.Leave()
	defer db.readers.Done()
	defer reader.snap.Close()
	var found expiries
	err := reader.each(context.Background(), []byte{prefixExpiry}, []byte{prefixFieldsDue + 1}, func(key, _ []byte) error {
		if key[0] == prefixFieldsDue {
			found.hashes++
		} else {
			found.move(0, int64(binary.BigEndian.Uint64(key[1:])))
		}
		return nil
	})
	if err != nil {
		db.fail(fmt.Errorf("count the keys that expire: %w", err))
		return
	}
	defer db.Enter().Leave()
	if !c.counted { // Otherwise all keys were cleared meanwhile.
		c.indexed.add(found)
		c.counted = true
	}
}

// Census describes the database, without reading from it. Transactions must not call it.
func (tx *Tx) Census() Census {
	c := Census{Keys: tx.Keys(None), Counted: tx.db.census.counted || tx.cleared}
	if !c.Counted {
		return c
	}
	var e expiries
	if !tx.cleared {
		e = tx.db.census.indexed
	}
	for _, r := range tx.dirty {
		if r.row != nil {
			e.move(r.row.indexed, r.row.expire)
			e.moveHash(r.row.dueIndexed, r.row.times.due)
		}
	}
	c.ExpiringFields = e.hashes
	c.Expiring = e.n
	if e.n > 0 && e.high < uint64(e.n) {
		mean, _ := bits.Div64(e.high, e.low, uint64(e.n))
		c.MeanTTL = max(int64(mean)-tx.now, 0)
	}
	return c
}

// TakeExpired returns how many keys have expired since the last call.
func (db *DB) TakeExpired() int64 { return db.census.expired.Swap(0) }

// TakeExpiredFields returns how many hash fields have expired since the last call.
func (db *DB) TakeExpiredFields() int64 { return db.census.expiredFields.Swap(0) }
