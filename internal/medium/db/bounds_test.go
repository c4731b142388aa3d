package db

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// bounded is a database in memory for a test.
type bounded struct {
	*DB
	t *testing.T
}

func openBounded(t *testing.T) bounded {
	d, err := OpenMemory(Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(d.Check(context.Background()), d.Close(context.Background())); err != nil {
			t.Error(err)
		}
	})
	return bounded{d, t}
}

func (d bounded) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// begin starts a transaction that has run fn.
func (d bounded) begin(fn func(*Tx) error) *Txn {
	d.t.Helper()
	txn, err := d.Begin(d.t.Context(), time.Hour)
	d.must(err)
	d.must(txn.Run(fn))
	return txn
}

func setField(key, field string) func(*Tx) error {
	return func(tx *Tx) error { _, err := tx.HSet([]byte(key), []byte(field), Raw(nil)); return err }
}

// What is noted for open transactions stays small, though there is always one. Short ones do not
// notice that, and a long one still finds its conflicts, by whole keys.
func TestChangesAreForgotten(t *testing.T) {
	tiertest.Standard(t)
	d, ctx := openBounded(t), t.Context()
	d.must(d.Update(ctx, setField("old", "f")))
	d.must(d.Update(ctx, setField("quiet", "f")))
	loses, wins := d.begin(setField("old", "f")), d.begin(setField("quiet", "f"))
	d.must(d.Update(ctx, setField("old", "f")))
	const field = 16 << 10
	short := d.begin(setField("h", "first"))
	for i := range 3 * changedMost / field {
		next := d.begin(setField("h", fmt.Sprint(i)))
		d.must(d.Update(ctx, setField("h", fmt.Sprintf("%0*d", field, i))))
		d.must(short.Commit(ctx))
		short = next
		tx := d.Enter()
		n := len(d.changed)
		tx.Leave()
		if n > 2*changedMost/field+2 { // a long field and a short one each time
			t.Fatalf("%d changes are noted after %d rounds", n, i)
		}
	}
	if err := loses.Commit(ctx); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("commit after a change that is forgotten: %v", err)
	}
	d.must(wins.Commit(ctx))
}

// A transaction that has grown too large takes nothing more, and nothing of it is done.
func TestTransactionTooLarge(t *testing.T) {
	d := openBounded(t)
	v := Raw(make([]byte, 1<<20))
	set := func(tx *Tx) error { _, err := tx.HSet([]byte("h"), []byte("f"), v); return err }
	txn := d.begin(set)
	var err error
	calls := 1
	for ; err == nil && calls < 2*txnMost>>20; calls++ {
		err = txn.Run(set)
	}
	if !errors.Is(err, atoll.ErrTooLarge) || calls < txnMost>>20 {
		t.Errorf("call %d: %v", calls, err)
	}
	if err := txn.Commit(t.Context()); !errors.Is(err, atoll.ErrTooLarge) {
		t.Errorf("commit: %v", err)
	}
	d.must(d.View(t.Context(), func(tx *Tx) error {
		if tx.Keys(None) != 0 || len(d.txns) != 0 {
			t.Errorf("%d keys, %d open transactions", tx.Keys(None), len(d.txns))
		}
		return nil
	}))
}

// allocations returns how many there were while fn ran.
func allocations(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.Mallocs - before.Mallocs
}

// A large database is cleared without a look at its keys; where that cannot be, it is refused.
func TestClearLarge(t *testing.T) {
	tiertest.Standard(t)
	d, ctx := openBounded(t), t.Context()
	d.must(d.Update(ctx, func(tx *Tx) error {
		for i := range clearMost + 1 {
			tx.Set(fmt.Append(nil, i), Raw(nil), false)
		}
		return nil
	}))
	empty := func(tx *Tx) error { _, err := tx.Clear(); return err }
	txn := d.begin(setField("h", "f"))
	if err := txn.Run(empty); !errors.Is(err, atoll.ErrTooLarge) {
		t.Errorf("in a transaction: %v", err)
	}
	var n int64
	var err error
	if allocs := allocations(func() { n, err = d.Clear(ctx) }); n != clearMost+1 || err != nil || allocs > clearMost {
		t.Errorf("%d keys cleared with %d allocations, %v", n, allocs, err)
	}
	d.must(d.View(ctx, func(tx *Tx) error {
		if tx.Keys(None) != 0 || tx.Exists(None, []byte("7")) {
			t.Errorf("%d keys are left", tx.Keys(None))
		}
		return nil
	}))
	if err := txn.Commit(ctx); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("commit of who has counted the keys: %v", err)
	}
}
