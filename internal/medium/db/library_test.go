package db

import (
	"context"
	"maps"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Libraries stay when a database is cleared and opened again, and keep programs away that do
// not know them.
func TestLibraries(t *testing.T) {
	fs, ctx := vfs.NewMem(), context.Background()
	open := func() *DB {
		d, err := OpenFS(fs, Options{})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	d := open()
	update := func(fn func(tx *Tx)) {
		t.Helper()
		if err := d.Update(ctx, func(tx *Tx) error { fn(tx); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	update(func(tx *Tx) {
		for i := range 2 * clearEach {
			tx.Set([]byte{byte(i), byte(i >> 8)}, Value("\x00v"), false)
		}
		tx.SetLibrary("a", "one")
		tx.SetLibrary("b", "two")
		tx.SetLibrary("c", "three")
		tx.SetLibrary("a", "")
		if have := tx.Libraries(); !maps.Equal(have, map[string]string{"b": "two", "c": "three"}) {
			t.Errorf("in the same turn: %q", have)
		}
	})
	tx := d.Enter()
	tx.Clear()
	tx.Leave()
	update(func(tx *Tx) { tx.SetLibrary("c", "") })
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
	d = open()
	defer d.Close(ctx)
	update(func(tx *Tx) {
		if have := tx.Libraries(); !maps.Equal(have, map[string]string{"b": "two"}) || tx.Keys(None) != 0 {
			t.Errorf("opened again: %q, %d keys", have, tx.Keys(None))
		}
	})
	if d.tx.counters.format != formatLibraries {
		t.Errorf("format is %d", d.tx.counters.format)
	}
}
