package db

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A record that refers to a missing one is damage, and not a read that has failed.
func TestCheckOfDanglingRecords(t *testing.T) {
	for name, damage := range map[string]func(*DB) error{
		"score": func(d *DB) error {
			return d.index.DeleteRange([]byte{prefixScore}, []byte{prefixScore + 1}, pebble.Sync)
		},
		"key expiry": func(d *DB) error {
			return d.index.Set(append([]byte{prefixExpiry}, "12345678 absent"...), nil, pebble.Sync)
		},
		"field expiry": func(d *DB) error { return d.index.Set(expiryKey(prefixFieldsDue, 1<<60, "K absent"), nil, pebble.Sync) },
	} {
		d, err := OpenMemory(Options{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(d.Abort)
		err = d.Update(t.Context(), func(tx *Tx) error {
			var mode ZMode
			_, err := tx.ZPut([]byte("z"), []byte("member"), 1, mode)
			return err
		})
		if err := errors.Join(err, d.Check(t.Context()), damage(d)); err != nil {
			t.Fatal(err)
		}
		if err := d.Check(t.Context()); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("%s: got %v, want ErrCorrupt", name, err)
		}
	}
}
