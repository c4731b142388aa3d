package db

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Snapshot is a database as it was at one moment. One goroutine at a time may use it.
type Snapshot struct {
	view Tx
}

// Snapshot calls fn with the present state, once that is durable. Turns go on meanwhile. Close
// waits for fn, and cancels its context first.
func (db *DB) Snapshot(ctx context.Context, fn func(context.Context, *Snapshot) error) error {
	tx := db.Enter()
	if !db.version && len(tx.dirty) > 0 {
		tx.apply(false)
	}
	if err := db.Err(); err != nil {
		tx.Leave()
		return err
	}
	snap := db.index.NewSnapshot()
	s := &Snapshot{Tx{db: db, base: snap, frozen: true, now: tx.now, recs: make(map[string]*rec), counters: tx.counters}}
	db.readers.Add(1)
	mark := tx.Leave()
	defer db.readers.Done()
	defer snap.Close()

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
	if err := db.Sync(ctx, mark); err != nil {
		return err
	}
	err := s.view.call(func(*Tx) error { return fn(ctx, s) })
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// Libraries returns the texts of all libraries of functions by name.
func (s *Snapshot) Libraries() map[string]string { return s.view.Libraries() }

// Keys calls fn for each key that had not expired, until it fails. Through tx, fn may read that
// key and must change nothing.
func (s *Snapshot) Keys(fn func(tx *Tx, kind Kind, name []byte) error) error {
	return s.keys(s.view.walk([]byte{prefixRow}, []byte{prefixRow + 1}, false), nil, fn)
}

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
