package db_test

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/db"
)

// What was committed is known after a crash, what was not is not.
func TestNoted(t *testing.T) {
	disk := vfs.NewCrashableMem()
	d := openOn(t, disk, db.Options{})
	noted := func(d *db.DB, id string) (yes bool) {
		t.Helper()
		if err := d.Update(ctx, func(tx *db.Tx) error { yes = tx.Noted(b(id)); return nil }); err != nil {
			t.Fatal(err)
		}
		return yes
	}
	begin := func() *db.Txn {
		t.Helper()
		x, err := d.Begin(ctx, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		return x
	}
	note := func(tx *db.Tx) error {
		if !tx.Note(b("one")) {
			return errors.New("done before")
		}
		tx.Set(b("k"), raw("v"), false)
		return nil
	}
	x := begin()
	if err := x.Run(note); err != nil {
		t.Fatal(err)
	}
	x.Rollback()
	if x = begin(); x.Run(note) != nil || x.Commit(ctx) != nil || !noted(d, "one") || noted(d, "two") {
		t.Error("a commit is not noted")
	}
	if x = begin(); x.Run(note) == nil {
		t.Error("the same twice")
	}
	x.Rollback()
	after := openOn(t, disk.CrashClone(vfs.CrashCloneCfg{}), db.Options{})
	if !noted(after, "one") || noted(after, "two") || noted(after, "three") {
		t.Error("a crash changed what is known")
	}
	update(t, after, func(tx *db.Tx) error {
		if tx.Note(b("three")) {
			t.Error("done after it was said that it never would be")
		}
		return nil
	})
}
