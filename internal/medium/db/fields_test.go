package db_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

type timedField struct{ value, at int64 }

// timedHashes is what hashes should hold.
type timedHashes map[string]map[string]timedField

func (m timedHashes) expire(now int64) {
	for key, h := range m {
		maps.DeleteFunc(h, func(_ string, f timedField) bool { return f.at != 0 && f.at <= now })
		if len(h) == 0 {
			delete(m, key)
		}
	}
}

func (m timedHashes) set(key, field string, f timedField) {
	if m[key] == nil {
		m[key] = map[string]timedField{}
	}
	m[key][field] = f
}

// differs asks every reader about a key.
func (m timedHashes) differs(tx *db.Tx, key string, rng *rand.Rand) error {
	h, k := m[key], b(key)
	have := map[string]timedField{}
	err := tx.EachField(k, db.Bound{}, db.Bound{}, rng.IntN(2) == 0, func(name []byte, v db.Value, at int64) bool {
		n, _ := db.ParseInt(v.Text())
		have[string(name)] = timedField{n, at}
		return true
	})
	if err != nil || !maps.Equal(have, h) {
		return fmt.Errorf("%s has %v, want %v: %v", key, have, h, err)
	}
	var first int64
	for _, f := range h {
		if f.at != 0 && (first == 0 || f.at < first) {
			first = f.at
		}
	}
	field := fmt.Sprint("f", rng.IntN(8))
	f, there := h[field]
	at, timed, _ := tx.HExpires(k, b(field))
	got, _ := tx.HGet(k, b(field))
	looked, _ := tx.HLook(k, b(field))
	n, _ := tx.Len(db.Hash, k)
	members, _ := tx.Members(db.Hash, k)
	picked, _, _ := tx.Random(db.Hash, k, 3, rng)
	picked = slices.DeleteFunc(picked, func(name []byte) bool { _, ok := h[string(name)]; return !ok })
	answers := fmt.Sprint(at, timed, got != nil, looked != nil, n, len(members), len(picked), tx.Exists(db.None, k), tx.FirstFieldExpiry(k))
	if want := fmt.Sprint(f.at, there, there, there, len(h), len(h), min(len(h), 3), len(h) > 0, first); answers != want {
		return fmt.Errorf("%s, field %s: %s, want %s", key, field, answers, want)
	}
	return nil
}

func (m timedHashes) allDiffer(tx *db.Tx, rng *rand.Rand) error {
	var names []string
	tx.Names(db.Hash, db.Bound{}, db.Bound{}, false, func(name []byte, _ db.Kind) bool {
		names = append(names, string(name))
		return true
	})
	if want := slices.Sorted(maps.Keys(m)); !slices.Equal(names, want) {
		return fmt.Errorf("keys %v, want %v", names, want)
	}
	return errors.Join(m.differs(tx, "h0", rng), m.differs(tx, "h1", rng), m.differs(tx, "h2", rng))
}

// change makes the same random change in the model and the database.
func (m timedHashes) change(tx *db.Tx, rng *rand.Rand) (err error) {
	key, field := fmt.Sprint("h", rng.IntN(3)), fmt.Sprint("f", rng.IntN(8))
	old, there := m[key][field]
	at, found := tx.Now()+rng.Int64N(40)-2, there
	switch op := rng.IntN(40); {
	case op < 4:
		found, err = tx.HSet(b(key), b(field), raw("1"))
		found = !found
		m.set(key, field, timedField{1, 0})
	case op < 12:
		at = max(at, tx.Now()+1)
		found, err = tx.HSetUntil(b(key), b(field), raw("2"), at)
		found = !found
		m.set(key, field, timedField{2, at})
	case op < 15:
		_, err = tx.HIncrBy(b(key), b(field), 1)
		m.set(key, field, timedField{old.value + 1, old.at})
	case op < 20:
		found, err = tx.HDel(b(key), b(field))
		delete(m[key], field)
	case op < 35:
		if op < 22 {
			at = 0
		}
		if found, err = tx.HExpire(b(key), b(field), at); there {
			m.set(key, field, timedField{old.value, at})
		}
	case op < 37:
		if to := fmt.Sprint("h", rng.IntN(3)); m[key] != nil && to != key {
			err = tx.Rename(db.Hash, b(key), b(to))
			m[to], m[key] = m[key], nil
		}
	case op < 38:
		tx.Del(db.Hash, b(key))
		delete(m, key)
	case rng.IntN(3) == 0: // These are more fields than a unit removes, and they expire before the others.
		for i := 0; i < 600 && err == nil; i++ {
			_, err = tx.HSetUntil(b(key), b(strconv.Itoa(i)), raw("3"), tx.Now()+1+int64(i/500))
			m.set(key, strconv.Itoa(i), timedField{3, tx.Now() + 1 + int64(i/500)})
		}
	}
	if m.expire(tx.Now()); err == nil && found != there {
		err = fmt.Errorf("%s, field %s: found is %v", key, field, found)
	}
	return err
}

// The test checks T8 against a model: in turns, transactions, snapshots and versions, and after opening again.
func TestFieldsExpireForEveryReader(t *testing.T) {
	tiertest.Standard(t)
	for seed := range uint64(2) {
		var now atomic.Int64
		now.Store(1000)
		rng, m, fs := rand.New(rand.NewPCG(seed, 0)), timedHashes{}, vfs.NewMem()
		o := db.Options{Clock: now.Load, Split: seed == 1}
		d := openOn(t, fs, o)
		for step := range 400 {
			update(t, d, func(tx *db.Tx) error {
				return errors.Join(m.change(tx, rng), m.change(tx, rng), m.change(tx, rng), m.allDiffer(tx, rng))
			})
			txn, err := d.Begin(ctx, time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			m.expire(now.Add(rng.Int64N(3) * rng.Int64N(8)))
			err = txn.Run(func(tx *db.Tx) error { return m.allDiffer(tx, rng) })
			txn.Rollback()
			keys := 0
			err = errors.Join(err, d.Snapshot(ctx, func(_ context.Context, s *db.Snapshot) error {
				return s.Keys(func(tx *db.Tx, _ db.Kind, name []byte) error { keys++; return m.differs(tx, string(name), rng) })
			}))
			if step%40 == 0 {
				err = errors.Join(err, d.Check(ctx), d.Freeze(ctx, func(context.Context) error { return nil }), d.Close(ctx))
				version := openOn(t, fs, db.Options{Version: true})
				err = errors.Join(err, version.View(ctx, func(tx *db.Tx) error { return m.allDiffer(tx, rng) }), version.Close(ctx))
				d = openOn(t, fs, o)
			}
			if err != nil || keys != len(m) {
				t.Fatalf("seed %d, step %d: %d of %d keys in a snapshot: %v", seed, step, keys, len(m), err)
			}
		}
	}
}

// Expired fields are removed without being read, however many expire together.
func TestSweeperRemovesFields(t *testing.T) {
	var now atomic.Int64
	now.Store(1000)
	d := openOn(t, vfs.NewMem(), db.Options{Clock: now.Load})
	census := func() (c db.Census) {
		<-d.CountExpiring()
		update(t, d, func(tx *db.Tx) error { c = tx.Census(); return nil })
		return c
	}
	update(t, d, func(tx *db.Tx) (err error) {
		for i := 0; i < 3000 && err == nil; i++ {
			_, err = tx.HSetUntil(b("large"), b(strconv.Itoa(i)), raw("v"), 1001)
			_, small := tx.HSetUntil(b(fmt.Sprint("small", i/10)), b(strconv.Itoa(i)), raw("v"), 1002)
			err = errors.Join(err, small)
		}
		_, permanent := tx.HSet(b("large"), b("stays"), raw("v"))
		return errors.Join(err, permanent)
	})
	if c := census(); c.Keys != 301 || c.ExpiringFields != 301 || c.Expiring != 0 {
		t.Errorf("%+v", c)
	}
	now.Store(1002)
	for deadline := time.Now().Add(2 * time.Minute); census().ExpiringFields > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%+v", census())
		}
	}
	if c, n := census(), d.TakeExpiredFields(); c.Keys != 1 || n != 6000 {
		t.Errorf("%+v after %d fields", c, n)
	}
}

// A transaction does not commit when a field that it has read has expired, or has not after all.
func TestFieldExpiryConflicts(t *testing.T) {
	for _, c := range []struct {
		name     string
		between  func(tx *db.Tx) (bool, error)
		read     int64 // read is the time of the read.
		conflict bool
	}{
		{"it expires", func(*db.Tx) (bool, error) { return true, nil }, 1000, true},
		{"it is saved in time", func(tx *db.Tx) (bool, error) { return tx.HExpire(b("h"), b("f"), 0) }, 2000, true},
		{"it is saved, and was read in time", func(tx *db.Tx) (bool, error) { return tx.HExpire(b("h"), b("f"), 9000) }, 1000, false},
	} {
		var now atomic.Int64
		now.Store(1000)
		d := openOn(t, vfs.NewMem(), db.Options{Clock: now.Load})
		update(t, d, func(tx *db.Tx) error {
			_, e1 := tx.HSet(b("h"), b("other"), raw("v"))
			_, e2 := tx.HSetUntil(b("h"), b("f"), raw("5"), 2000)
			return errors.Join(e1, e2)
		})
		txn, err := d.Begin(ctx, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		update(t, d, func(tx *db.Tx) error { _, err := c.between(tx); return err })
		now.Store(c.read)
		err = txn.Run(func(tx *db.Tx) error {
			v, err := tx.HGet(b("h"), b("f"))
			tx.Set(b("copy"), raw(string(v.Text())), false)
			return err
		})
		now.Store(2000)
		if err = errors.Join(err, txn.Commit(ctx)); errors.Is(err, atoll.ErrConflict) != c.conflict || !c.conflict && err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// A hash whose field was prolonged is looked at again at the old time, which changes nothing.
func TestDiffIgnoresWhenFieldsAreDue(t *testing.T) {
	var now atomic.Int64
	now.Store(1000)
	from, to := openOn(t, vfs.NewMem(), db.Options{Clock: func() int64 { return 1000 }}), openOn(t, vfs.NewMem(), db.Options{Clock: now.Load})
	for _, d := range []*db.DB{from, to} {
		update(t, d, func(tx *db.Tx) error {
			_, e1 := tx.HSetUntil(b("prolonged"), b("a"), raw("v"), 2000)
			_, e2 := tx.HExpire(b("prolonged"), b("a"), 9000)
			_, e3 := tx.HSetUntil(b("shrunk"), b("a"), raw("v"), 2000)
			_, e4 := tx.HSetUntil(b("shrunk"), b("b"), raw("v"), 9000)
			return errors.Join(e1, e2, e3, e4)
		})
	}
	now.Store(2000)
	update(t, to, func(tx *db.Tx) error {
		return errors.Join(tx.CheckKind(db.Hash, b("prolonged")), tx.CheckKind(db.Hash, b("shrunk")))
	})
	var changed []string
	err := db.Diff(ctx, from, to, func(c db.Change) bool { changed = append(changed, string(c.Name)); return true })
	if err != nil || !slices.Equal(changed, []string{"shrunk"}) {
		t.Errorf("%q changed, %v", changed, err)
	}
}
