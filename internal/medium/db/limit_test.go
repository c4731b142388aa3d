package db_test

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Large commands of different databases share one limit. Small commands always run.
func TestUnitsShareTheLimit(t *testing.T) {
	pool := budget.New(budget.MinMemory)
	memory := db.MemoryFrom(pool)
	t.Cleanup(memory.Close)
	first, second := openOn(t, vfs.NewMem(), db.Options{Memory: memory}).Enter(), openOn(t, vfs.NewMem(), db.Options{Memory: memory}).Enter()
	defer second.Leave()
	limit := first.MaxBytes()
	want := func(when string, tx *db.Tx, bytes int, fits bool) {
		tx.Unit()
		if err := tx.Reading(func() { tx.Reserve(bytes) }); (err == nil) != fits || !fits && !errors.Is(err, db.ErrMemory) {
			t.Errorf("%s: %v", when, err)
		}
	}
	want("alone", first, limit, true)
	want("beside a large command", second, 1<<20, false)
	want("a small command", second, 100<<10, true)
	want("the next command", first, limit/2, true)
	want("half each", second, limit/2, true)
	first.Leave()
	want("after the other's turn", second, limit, true)
	pool.Share(budget.Commands).Resize(int64(limit / 2))
	want("while memory is short", second, limit*3/4, false)
}

// An open transaction counts against the limit until it ends.
func TestTransactionsShareTheLimit(t *testing.T) {
	memory := db.MemoryFrom(budget.New(budget.MinMemory))
	t.Cleanup(memory.Close)
	d := openOn(t, vfs.NewMem(), db.Options{Memory: memory})
	txn, err := d.Begin(t.Context(), time.Hour)
	for i := 0; i < 100 && err == nil; i++ {
		err = txn.Run(func(tx *db.Tx) error { tx.Set([]byte{byte(i)}, db.Raw(make([]byte, 20<<10)), false); return nil })
	}
	if err != nil {
		t.Fatal(err)
	}
	takeAll := func(tx *db.Tx) error { tx.Reserve(tx.MaxBytes()); return nil }
	beside := d.Update(t.Context(), takeAll)
	txn.Rollback()
	if after := d.Update(t.Context(), takeAll); !errors.Is(beside, db.ErrMemory) || after != nil {
		t.Errorf("%v beside the transaction, and %v after it", beside, after)
	}
}

// An open transaction does not go on claiming what one of its calls has gathered.
func TestTransactionsReturnGatheredMemory(t *testing.T) {
	pool := budget.New(budget.MinMemory)
	memory := db.MemoryFrom(pool)
	t.Cleanup(memory.Close)
	txn, err := openOn(t, vfs.NewMem(), db.Options{Memory: memory}).Begin(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	defer txn.Rollback()
	err = txn.Run(func(tx *db.Tx) error { tx.Reserve(tx.MaxBytes()); return nil })
	if used := pool.Share(budget.Commands).Used(); err != nil || used > 1<<20 {
		t.Errorf("%d bytes stay claimed: %v", used, err)
	}
}

// What a call of a transaction reads counts while it runs.
func TestTransactionReadsAreLimited(t *testing.T) {
	const n, size, limit = 100, 10 << 10, 256 << 10
	d, hash := openOn(t, vfs.NewMem(), db.Options{MaxUnitBytes: limit}), []byte("hash")
	tx := d.Enter()
	for i := range byte(n) {
		tx.Set([]byte{i}, db.Raw(make([]byte, size)), false)
		_, _ = tx.HSet(hash, []byte{i}, db.Raw(make([]byte, size)))
	}
	tx.Leave()
	for name, get := range map[string]func(*db.Tx, []byte) (db.Value, error){
		"rows":     (*db.Tx).Get,
		"elements": func(tx *db.Tx, field []byte) (db.Value, error) { return tx.HGet(hash, field) },
	} {
		txn, err := d.Begin(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		read := 0
		err = txn.Run(func(tx *db.Tx) error {
			for ; read < n; read++ {
				_, _ = get(tx, []byte{byte(read)})
			}
			return nil
		})
		if txn.Rollback(); !errors.Is(err, db.ErrMemory) || read > limit/size+1 {
			t.Errorf("%s: %v after %d values", name, err, read)
		}
	}
}
