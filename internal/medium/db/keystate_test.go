package db_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/db"
)

// A field that expires leaves the state of its hash as it is, and hides no change.
func TestKeyStateIgnoresOnlyExpiry(t *testing.T) {
	var now atomic.Int64
	d, h := openOn(t, vfs.NewMem(), db.Options{Clock: now.Load, Split: true}), b("h")
	only := func(_ bool, err error) error { return err }
	fill := func(tx *db.Tx) error {
		tx.Del(db.None, h)
		return errors.Join(only(tx.HSetUntil(h, b("brief"), raw("1"), 2000)), only(tx.HSetUntil(h, b("long"), raw("2"), 9000)), only(tx.HSet(h, b("stays"), raw("3"))))
	}
	for name, change := range map[string]func(*db.Tx) error{
		"nothing":      func(*db.Tx) error { return nil },
		"value":        func(tx *db.Tx) error { return only(tx.HChange(h, b("long"), raw("4"))) },
		"new field":    func(tx *db.Tx) error { return only(tx.HSet(h, b("new"), raw("4"))) },
		"deletion":     func(tx *db.Tx) error { return only(tx.HDel(h, b("long"))) },
		"prolongation": func(tx *db.Tx) error { return only(tx.HExpire(h, b("long"), 9001)) },
		"persistence":  func(tx *db.Tx) error { return only(tx.HExpire(h, b("brief"), 0)) },
		"key's expiry": func(tx *db.Tx) error { tx.Expire(db.Hash, h, 9000); return nil },
		"other kind":   func(tx *db.Tx) error { return only(tx.SAdd(h, b("member"))) },
		"equal copy":   fill,
	} {
		var state db.KeyState
		now.Store(1000)
		update(t, d, fill)
		update(t, d, func(tx *db.Tx) error { state = tx.State(h); return nil })
		update(t, d, change)
		now.Store(2000)
		update(t, d, func(tx *db.Tx) error {
			if same := tx.Unchanged(h, state); same != (name == "nothing") {
				t.Errorf("%s: unchanged is %v", name, same)
			}
			return nil
		})
	}
}

// A hash has not changed if it is gone because its last field has expired.
func TestKeyStateOfExpiredHash(t *testing.T) {
	var now atomic.Int64
	var state db.KeyState
	d, h := openOn(t, vfs.NewMem(), db.Options{Clock: now.Load}), b("h")
	now.Store(1000)
	update(t, d, func(tx *db.Tx) error { _, err := tx.HSetUntil(h, b("f"), raw("1"), 2000); return err })
	update(t, d, func(tx *db.Tx) error { state = tx.State(h); return nil })
	now.Store(2001)
	update(t, d, func(tx *db.Tx) error {
		if !tx.Unchanged(h, state) {
			t.Error("the hash has changed")
		}
		return nil
	})
}
