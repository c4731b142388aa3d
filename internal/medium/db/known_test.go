package db

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Nothing that there is counts as missing, and little that is missing counts as there,
// also when there is no room for all.
func TestKnown(t *testing.T) {
	tiertest.Standard(t)
	s := newShelf(&Memory{})
	hash := func(i int) uint64 { return s.hash(fmt.Append(nil, "key", i)) }
	k := known{all: true}
	const n = 100_000
	for i := range n {
		k.add(hash(i), 1<<20)
	}
	wrong := 0
	for i := range n {
		if !k.has(hash(i)) {
			t.Fatalf("key %d is missing", i)
		}
		if k.has(hash(n + i)) {
			wrong++
		}
	}
	if wrong > n/25 {
		t.Errorf("%d of %d missing keys seem to be there", wrong, n)
	}
	for i := range 9 * n { // far more than there is room for
		k.add(hash(n+i), 300<<10)
	}
	for i := range 10 * n {
		if !k.has(hash(i)) {
			t.Fatalf("key %d is missing in the crowd", i)
		}
	}
	if k.bytes > 300<<10 {
		t.Errorf("%d bytes are used", k.bytes)
	}
	k = known{all: true}
	if k.add(hash(0), 10); k.all || !k.has(hash(1)) {
		t.Error("what did not fit counts as missing")
	}
}

// A database that was opened learns what it has, while more is written.
func TestLearn(t *testing.T) {
	fs, ctx := vfs.NewMem(), context.Background()
	set := func(d *DB, key string) {
		t.Helper()
		if err := d.Update(ctx, func(tx *Tx) error { tx.Set([]byte(key), Raw([]byte("x")), false); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	d, err := OpenFS(fs, Options{})
	if err != nil {
		t.Fatal(err)
	}
	for i := range 100 {
		set(d, fmt.Sprint("old", i))
	}
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if d, err = OpenFS(fs, Options{}); err != nil {
		t.Fatal(err)
	}
	learned := func() bool { tx := d.Enter(); defer tx.Leave(); return tx.shelf.known.all }
	if learned() {
		t.Fatal("it knows all before it has looked")
	}
	end := time.Now().Add(20 * time.Second)
	n := 0
	for ; !learned(); n++ {
		if time.Now().After(end) {
			t.Fatal("it never learns")
		}
		set(d, fmt.Sprint("new", n))
	}
	tx := d.Enter()
	tx.recs, tx.size = make(map[string]*rec), 0
	tx.shelf.clear()
	for i := range n {
		if i < 100 && !tx.Exists(None, fmt.Append(nil, "old", i)) || !tx.Exists(None, fmt.Append(nil, "new", i)) {
			t.Fatalf("key %d is missing", i)
		}
	}
	tx.Leave()
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
}

// What is known of rows and elements says nothing of the ids of transactions: one that was
// committed stays so after the database has learned what there is, or was cleared.
func TestKnownNoted(t *testing.T) {
	for name, all := range map[string]func(*Tx){
		"learned": func(tx *Tx) { tx.db.learn() },
		"cleared": func(tx *Tx) {
			tx = tx.db.Enter()
			tx.clearAll()
			tx.apply(false)
			tx.Leave()
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs, ctx := vfs.NewMem(), context.Background()
			d, err := OpenFS(fs, Options{})
			if err != nil {
				t.Fatal(err)
			}
			if err := d.Update(ctx, func(tx *Tx) error { tx.Note([]byte("id")); return nil }); err != nil {
				t.Fatal(err)
			}
			if err := d.Close(ctx); err != nil {
				t.Fatal(err)
			}
			if d, err = OpenFS(fs, Options{}); err != nil {
				t.Fatal(err)
			}
			all(&d.tx)
			if !d.tx.shelf.known.all {
				t.Fatal("it does not know all")
			}
			var done bool
			if err := d.Update(ctx, func(tx *Tx) error { done = tx.Noted([]byte("id")); return nil }); err != nil || !done {
				t.Errorf("a committed transaction is not known any more (%v)", err)
			}
			if err := d.Close(ctx); err != nil {
				t.Fatal(err)
			}
		})
	}
}
