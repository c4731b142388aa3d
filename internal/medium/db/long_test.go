package db

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// randomChange returns a change of a string, and what that is afterwards.
func randomChange(rng *rand.Rand, key, old []byte) (func(*Tx) error, []byte) {
	p := make([]byte, 1+rng.IntN(1<<rng.IntN(18)))
	for i := range p {
		p[i] = byte(rng.Uint32())
	}
	at := rng.IntN(3 * longString)
	switch rng.IntN(8) {
	case 0:
		return func(tx *Tx) error { tx.Set(key, Raw(p), false); return nil }, p
	case 1:
		return func(tx *Tx) error { tx.Del(None, key); return nil }, nil
	case 2:
		return func(tx *Tx) error { tx.Rename(None, key, p[:1]); tx.Rename(None, p[:1], key); return nil }, old
	case 3, 4:
		at = len(old)
	}
	now := make([]byte, max(len(old), at+len(p)))
	copy(now, old)
	copy(now[at:], p)
	return func(tx *Tx) error { _, err := tx.Patch(key, int64(at), p, "setrange"); return err }, now
}

// A string is a slice of bytes, short or long, through transactions, failed units and power cuts;
// and no piece stays behind.
func TestLongStrings(t *testing.T) {
	tiertest.Standard(t)
	fs, ctx, rng, key := vfs.NewCrashableMem(), t.Context(), rand.New(rand.NewPCG(1, 2)), []byte("key")
	d, err := OpenFS(fs, Options{})
	noError(t, err)
	var want []byte
	same := func(tx *Tx) error {
		v, err := tx.Look(key)
		if !bytes.Equal(v.Text(), want) {
			t.Fatalf("%d bytes are not the %d that were written (%v)", len(v.Text()), len(want), err)
		}
		from, n := rng.IntN(len(want)+1), rng.IntN(2*longString)
		if !bytes.Equal(tx.Part(key, int64(from), int64(from+n)), want[from:min(from+n, len(want))]) {
			t.Fatalf("%d bytes from %d on differ", n, from)
		}
		return err
	}
	for i := range 600 {
		change, now := randomChange(rng, key, want)
		switch rng.IntN(4) {
		case 0:
			_ = d.Update(ctx, func(tx *Tx) error { return errors.Join(change(tx), ErrType) })
		case 1:
			txn, err := d.Begin(ctx, time.Hour)
			noError(t, err)
			want = now
			noError(t, errors.Join(txn.Run(change), txn.Run(same), txn.Commit(ctx)))
		default:
			want = now
			noError(t, d.Update(ctx, change))
		}
		if i%50 == 49 {
			fs = fs.CrashClone(vfs.CrashCloneCfg{})
			d.Abort()
			d, err = OpenFS(fs, Options{})
			noError(t, err)
			noError(t, d.Check(ctx))
		}
		noError(t, d.View(ctx, same))
	}
	defer d.Close(ctx)
	noError(t, d.Update(ctx, func(tx *Tx) error { tx.Del(None, key); return nil }))
	tx := d.Enter()
	defer tx.Leave()
	for range 20 {
		tx.sweepLitter()
	}
	it := tx.walk([]byte{prefixElement}, []byte{prefixElement + 1}, false)
	defer it.close()
	if it.next() {
		t.Errorf("piece %x is left", it.key)
	}
}

// A byte of a long string costs a piece, and is in the way of a transaction that read another.
func TestLongStringCosts(t *testing.T) {
	ctx, key := t.Context(), []byte("key")
	d, err := OpenMemory(Options{})
	noError(t, err)
	defer d.Close(ctx)
	patch := func(at int64) func(*Tx) error {
		return func(tx *Tx) error { _, err := tx.Patch(key, at, []byte{1}, "setbit"); return err }
	}
	noError(t, d.Update(ctx, patch(500<<20)))
	txn, err := d.Begin(ctx, time.Hour)
	noError(t, err)
	noError(t, errors.Join(txn.Run(patch(0)), d.Update(ctx, patch(100<<20))))
	if err := txn.Commit(ctx); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("commit: %v", err)
	}
	if n := d.index.Metrics().WAL.BytesIn; n > 3*pieceBytes {
		t.Errorf("%d bytes were written for two", n)
	}
}

func TestLongStringFormat(t *testing.T) {
	d, err := OpenMemory(Options{})
	noError(t, err)
	noError(t, d.Update(t.Context(), func(tx *Tx) error {
		if tx.Set(nil, make(Value, 2*longString), false); tx.counters.format != formatLong {
			t.Errorf("format %d, want %d", tx.counters.format, formatLong)
		}
		return nil
	}))
	noError(t, d.Close(t.Context()))
}
