package db_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// What was done before a database is closed can be acknowledged after that, and is there. A
// turn that comes too late counts for nothing.
func TestCloseSettles(t *testing.T) {
	fs := vfs.NewMem()
	d := openOn(t, fs, db.Options{})
	feed := make(chan *db.Feed, 1)
	tx := d.Enter()
	tx.Set(b("key"), raw("value"), false)
	feed <- tx.Listen()
	before := tx.Leave()
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if !d.Durable(before) {
		t.Error("what was done before the end is not known to last")
	}
	if err := d.Sync(ctx, before); err != nil {
		t.Errorf("sync what was done before the end: %v", err)
	}
	select {
	case <-(<-feed).C:
	default:
		t.Error("who waits for changes does not hear of the end")
	}
	late := d.Enter().Leave()
	if err := d.Sync(ctx, late); !errors.Is(err, atoll.ErrClosed) || d.Durable(late) {
		t.Errorf("a turn after the end: %v", err)
	}
	d = openOn(t, fs, db.Options{})
	update(t, d, func(tx *db.Tx) error {
		v, err := tx.Get(b("key"))
		if string(v) != string(raw("value")) {
			t.Errorf("found %q", v)
		}
		return err
	})
}
