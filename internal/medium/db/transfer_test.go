package db

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The sweeper spares a draft while it lasts and when a key has got it, and takes it after any
// other end.
func TestDraft(t *testing.T) {
	key, part := []byte("a"), bytes.Repeat([]byte("draft"), longString)
	for _, end := range []string{"set", "close", "clear", "crash"} {
		t.Run(end, func(t *testing.T) {
			disk := vfs.NewCrashableMem()
			db, err := OpenFS(disk, Options{})
			noError(t, err)
			turn := func(fn func(*Tx)) {
				noError(t, db.run(t.Context(), func(tx *Tx) error {
					fn(tx)
					tx.Unit()
					tx.sweepLitter()
					return nil
				}))
			}
			var d *Draft
			turn(func(tx *Tx) { d = tx.Draft(); noError(t, tx.Extend(d, part)) })
			switch end {
			case "close":
				d.Close()
			case "clear":
				turn((*Tx).clearAll)
			case "crash":
				disk = disk.CrashClone(vfs.CrashCloneCfg{})
				db.Abort()
				db, err = OpenFS(disk, Options{})
				noError(t, err)
			}
			defer db.Close(t.Context())
			turn(func(tx *Tx) { err = tx.SetDraft(key, d, part, false) })
			d.Close()
			turn(func(tx *Tx) {
				v, _ := tx.Get(key)
				it := tx.walk([]byte{prefixElement}, []byte{prefixElement + 1}, false)
				defer it.close()
				if end == "set" && (err != nil || !bytes.Equal(v.Text(), bytes.Repeat(part, 2))) {
					t.Errorf("%d other bytes: %v", len(v), err)
				}
				if left := it.next(); end != "set" && (!errors.Is(err, atoll.ErrBusy) || v != nil || left) {
					t.Errorf("%d bytes are set, pieces left: %v; %v", len(v), left, err)
				}
			})
			noError(t, db.Check(t.Context()))
		})
	}
}

// A reader outlives its key, and not its database.
func TestReader(t *testing.T) {
	db, err := OpenMemory(Options{})
	noError(t, err)
	key, text := []byte("a"), bytes.Repeat([]byte("reader."), longString)
	tx := db.Enter()
	tx.Set(key, Raw(text), false)
	tx.Unit()
	first, second := tx.Reader(key, 5, 1<<40), tx.Reader(key, 0, 10)
	tx.clearAll()
	tx.Leave()
	if have, err := io.ReadAll(first); err != nil || !bytes.Equal(have, text[5:]) {
		t.Errorf("%d other bytes: %v", len(have), err)
	}
	noError(t, db.Close(t.Context()))
	if _, err := io.ReadAll(second); !errors.Is(err, atoll.ErrClosed) {
		t.Errorf("after the end: %v", err)
	}
	second.Close()
}
