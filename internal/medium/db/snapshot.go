package db

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Snapshot is a database as it was at one moment. One goroutine at a time may use it.
type Snapshot struct {
	view Tx
	snap *pebble.Snapshot
	mark Mark
}

// Snapshot calls fn with the present state, once that is durable. Turns go on meanwhile. Close
// waits for fn, and cancels its context first.
func (db *DB) Snapshot(ctx context.Context, fn func(context.Context, *Snapshot) error) error {
	tx := db.Enter()
	s, err := tx.Snapshot()
	tx.Leave()
	if err != nil {
		return err
	}
	return s.Use(ctx, fn)
}

// Snapshot ends the unit and returns the present state. The caller must call its method Use, outside of the turn.
func (tx *Tx) Snapshot() (*Snapshot, error) {
	db, ranked := tx.db, tx.usage.ranked
	if !db.version && len(tx.dirty) > 0 {
		tx.apply(false)
	}
	if err := db.Err(); err != nil {
		return nil, err
	}
	s := &Snapshot{snap: db.index.NewSnapshot(), mark: tx.Mark()}
	s.view = Tx{db: db, base: s.snap, frozen: true, now: tx.now, recs: make(map[string]*rec), counters: tx.counters}
	s.view.usage.ranked = ranked
	db.readers.Add(1)
	return s, nil
}

// Use is the rest of DB.Snapshot. It releases the snapshot.
func (s *Snapshot) Use(ctx context.Context, fn func(context.Context, *Snapshot) error) error {
	db := s.view.db
	defer db.readers.Done()
	defer s.snap.Close()

	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		select {
		case <-db.quit:
			cancel(fmt.Errorf("the database was closed, moved or restored: %w", atoll.ErrClosed))
		case <-ctx.Done():
		}
	})
	if err := db.Sync(ctx, s.mark); err != nil {
		return err
	}
	err := s.view.call(func(*Tx) error { return fn(ctx, s) })
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// Read runs a command that changes nothing, with a scheduler. It returns an error if that has aborted the command.
func (s *Snapshot) Read(scheduler Scheduler, command func(*Tx)) error {
	s.view.scheduler = scheduler
	return s.view.Reading(func() { command(&s.view) })
}

// Forget frees the records that Read has kept so far.
func (s *Snapshot) Forget() {
	if tx := &s.view; len(tx.recs) > 0 {
		clear(tx.recs)
		tx.size, tx.spare, tx.blank = 0, nil, nil
	}
}

// Libraries returns the texts of all libraries of functions by name.
func (s *Snapshot) Libraries() map[string]string { return s.view.Libraries() }

// Keys calls fn for each key that had not expired, until it fails. Through tx, fn may read that
// key and must change nothing.
func (s *Snapshot) Keys(fn func(tx *Tx, kind Kind, name []byte) error) error {
	return s.keys(s.view.walk([]byte{prefixRow}, []byte{prefixRow + 1}, false), nil, fn)
}

// KeysOf is Keys for the keys of one kind, in the order of their names. It ends early with its context, even within fn.
func (s *Snapshot) KeysOf(ctx context.Context, kind Kind, fn func(tx *Tx, name []byte) error) (err error) {
	defer s.view.SetScheduler(nil)
	aborted := s.Read(untilDone{ctx, &s.view}, func(tx *Tx) {
		tx.Names(kind, Bound{}, Bound{}, false, func(name []byte, _ Kind) bool {
			s.Forget()
			tx.Next()
			err = fn(tx, name)
			return err == nil
		})
	})
	return cmp.Or(aborted, err, s.view.db.Err())
}

// untilDone aborts a command when a context has ended.
type untilDone struct {
	ctx context.Context
	tx  *Tx
}

// Yield implements Scheduler.
func (u untilDone) Yield() {
	if err := u.ctx.Err(); err != nil {
		u.tx.Abort(err)
	}
}

// Offload implements Scheduler.
func (untilDone) Offload(work func()) { work() }

func (untilDone) Patience() time.Duration { return math.MaxInt64 }

// keys is Keys for the rows of an iterator, which it closes. It copies each row's storage key to last, unless that is nil.
func (s *Snapshot) keys(it *iter, last *[]byte, fn func(tx *Tx, kind Kind, name []byte) error) error {
	tx := &s.view
	defer it.close()
	for tx.db.Err() == nil && it.next() {
		if last != nil {
			*last = append((*last)[:0], it.key...)
		}
		w, err := decodeRow(it.val)
		if err != nil {
			return fmt.Errorf("key %q: %w", it.key[2:], err)
		}
		if w.expire != 0 && w.expire <= tx.now || tx.allOverdue(w) {
			continue
		}
		clear(tx.recs)
		tx.newRec(it.key).row = w
		if err := fn(tx, w.kind, it.key[2:]); err != nil {
			return err
		}
	}
	return tx.db.Err()
}

// Shared reports whether a name that Keys has yielded also belongs to a key of a higher-numbered kind, as it
// may in a split database.
func (s *Snapshot) Shared(kind Kind, name []byte) bool {
	for other := kind + 1; s.view.db.split && other < kinds; other++ {
		var w row
		val := s.view.fetch(append([]byte{prefixRow, byte(other)}, name...))
		if val == nil {
			continue
		}
		damaged := w.decode(val, false) != nil
		expired := w.expire != 0 && w.expire <= s.view.now
		if damaged || !expired && !s.view.allOverdue(&w) {
			return true
		}
	}
	return false
}
