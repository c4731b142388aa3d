package db

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// timedHash returns a database at the time 1000 with the hash h, whose field a expires at 2^40 and b never.
func timedHash(t *testing.T) *DB {
	d := openPacking(t, false)
	key := []byte("h")
	err := d.Update(t.Context(), func(tx *Tx) error {
		_, e1 := tx.HSet(key, []byte("a"), Raw([]byte("1")))
		_, e2 := tx.HSet(key, []byte("b"), Raw([]byte("2")))
		if tx.counters.format != formatVersion {
			t.Errorf("format %d without an expiry", tx.counters.format)
		}
		return errors.Join(e1, e2)
	})
	err = errors.Join(err, d.Update(t.Context(), func(tx *Tx) error { _, err := tx.HExpire(key, []byte("a"), 1<<40); return err }))
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func recordsOf(d *DB) (list []pair) {
	tx := d.Enter()
	defer tx.Leave()
	it := tx.walk([]byte{0}, []byte{0xff}, false)
	defer it.close()
	for it.next() {
		list = append(list, pair{string(it.key), append([]byte{}, it.val...)})
	}
	return list
}

// The records of format 5 are written as they were.
func TestGoldenFieldRecords(t *testing.T) {
	var have strings.Builder
	for _, r := range recordsOf(timedHash(t)) {
		fmt.Fprintf(&have, "%x=%x\n", r.key, r.val)
	}
	const path = "testdata/v5.records"
	if os.Getenv("REWRITE") != "" {
		if err := os.WriteFile(path, []byte(have.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(path); err != nil || string(want) != have.String() {
		t.Errorf("the records are\n%sfor ever they are\n%s%v", have.String(), want, err)
	}
}

// Check misses none of the records of a field's expiry.
func TestCheckOfFieldExpiry(t *testing.T) {
	found := 0
	for _, r := range recordsOf(timedHash(t)) {
		if !strings.ContainsRune("ESY", rune(r.key[0])) {
			continue
		}
		d := timedHash(t)
		if err := errors.Join(d.Check(t.Context()), d.index.Delete([]byte(r.key), pebble.Sync)); err != nil {
			t.Fatal(err)
		}
		if found++; !errors.Is(d.Check(t.Context()), atoll.ErrCorrupt) {
			t.Errorf("record %x is not missed", r.key)
		}
	}
	if found != 5 {
		t.Errorf("%d records", found)
	}
}

// A hash that is removed, or expires with its last field, leaves no record behind.
func TestExpiringFieldsLeaveNothing(t *testing.T) {
	key := []byte("h")
	for name, end := range map[string]func(*Tx){
		"DEL":   func(tx *Tx) { tx.Del(None, key) },
		"SET":   func(tx *Tx) { tx.Set(key, Raw(nil), false); tx.Del(None, key) },
		"clear": (*Tx).clearAll,
		"time":  func(tx *Tx) { _, _ = tx.HDel(key, []byte("b")); tx.now = 1 << 40; tx.Exists(None, key) },
	} {
		d := timedHash(t)
		if err := d.Update(t.Context(), func(tx *Tx) error { end(tx); return nil }); err != nil {
			t.Fatal(err)
		}
		tx := d.Enter()
		tx.sweepLitter()
		tx.Leave()
		if left := recordsOf(d); len(left) != 2 { // The counters and the format record remain.
			t.Errorf("%s leaves %q", name, left)
		}
	}
}

// What is read of a hash's expiring fields is within bounds, and is written the same.
func FuzzFieldTimes(f *testing.F) {
	f.Add((&row{kind: Hash, seq: 3, id: 1, count: 2, expire: 7, times: fieldTimes{count: 1, due: 1 << 40}}).append(nil))
	f.Add([]byte("\x00\x00\x01\x00\x00\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, p []byte) {
		if at, err := decodeFieldTime(p); err == nil && (at < 1 || at > MaxFieldExpiry) {
			t.Errorf("expiry %d", at)
		}
		w, err := decodeRow(p)
		if err != nil {
			return
		}
		again, err := decodeRow(w.append(nil))
		if err != nil || again.times != w.times || w.times.count > w.count || (w.times.count > 0) != (w.times.due > 0) {
			t.Errorf("%+v became %+v, %v", w, again, err)
		}
	})
}
