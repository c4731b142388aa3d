package db

import (
	"bytes"
	"context"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// Change is a key that differs between two states of a database.
type Change struct {
	Name     []byte
	Old, New Kind // None if it is not there
}

// Diff calls fn for each key that changed from one version, or state, to another
// of the same database, in the order of spaces and names, until it returns false.
// It reads the keys that were written in between, or that Pebble has compacted with them,
// and none of their elements.
func Diff(ctx context.Context, from, to *DB, fn func(Change) bool) error {
	// fn may wait for long, and for a turn. The end of a database does not wait for it.
	ctx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel(nil)
	changes := make(chan Change, 256)
	var err error
	wg.Go(func() {
		defer close(changes)
		err = differences(ctx, from, to, changes)
	})
	wg.Go(func() {
		select {
		case <-from.quit:
		case <-to.quit:
		case <-ctx.Done():
		}
		cancel(atoll.ErrClosed)
	})
	for c := range changes {
		if !fn(c) {
			return nil
		}
	}
	return err
}

// differences sends what Diff tells. Both indexes stay open until it returns.
func differences(ctx context.Context, from, to *DB, changes chan<- Change) error {
	for _, db := range []*DB{from, to} {
		if err := db.beginRead(ctx); err != nil {
			return err
		}
		defer db.readers.Done()
	}
	return pebblefs.Diff(ctx, from.index.DB, to.index.DB, prefixRow, func(key, was, is []byte) bool {
		if onlyDueDiffers(was, is) {
			return true
		}
		select {
		case changes <- Change{Name: bytes.Clone(key[2:]), Old: kindOf(was), New: kindOf(is)}:
			return true
		case <-ctx.Done():
			return false
		}
	})
}

// kindOf returns the kind of a row as it is stored.
func kindOf(row []byte) Kind {
	if len(row) == 0 {
		return None
	}
	return Kind(row[0] &^ (expires | fieldsExpire | isPacked))
}

// beginRead makes what turns have changed durable, and the caller one of db.readers.
func (db *DB) beginRead(ctx context.Context) error {
	joined := false
	err := db.View(ctx, func(tx *Tx) error {
		if len(tx.dirty) > 0 {
			tx.apply(false)
		}
		if db.Err() == nil {
			joined = true
			db.readers.Add(1)
		}
		return nil
	})
	if err != nil && joined {
		db.readers.Done()
	}
	return err
}
