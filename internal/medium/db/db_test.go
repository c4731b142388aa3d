package db_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var ctx = context.Background()

// openOn opens a database that the test closes, after a check.
func openOn(t testing.TB, fs vfs.FS, o db.Options) *db.DB {
	t.Helper()
	d, err := db.OpenFS(fs, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if d.Err() == nil {
			if err := d.Check(ctx); err != nil {
				t.Error(err)
			}
		}
		if err := d.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return d
}

// update runs fn, which must succeed.
func update(t testing.TB, d *db.DB, fn func(tx *db.Tx) error) {
	t.Helper()
	if err := d.Update(ctx, fn); err != nil {
		t.Fatal(err)
	}
}

func b(s string) []byte     { return []byte(s) }
func raw(s string) db.Value { return db.Raw([]byte(s)) }

// Elements of all kinds survive closing, and a split database has a key of each.
func TestKinds(t *testing.T) {
	for _, split := range []bool{false, true} {
		t.Run(fmt.Sprintf("split=%v", split), func(t *testing.T) {
			fs := vfs.NewMem()
			d, err := db.OpenFS(fs, db.Options{Split: split})
			if err != nil {
				t.Fatal(err)
			}
			name := func(kind string) []byte {
				if split {
					return b("k")
				}
				return b(kind)
			}
			one := db.FloatScore(1)
			if split {
				one = db.IntScore(1)
			}
			update(t, d, func(tx *db.Tx) error {
				tx.Set(name("string"), raw("v"), false)
				_, e1 := tx.Push(name("list"), true, raw("a"), raw("b"))
				_, e2 := tx.HSet(name("hash"), b("f"), raw("v"))
				_, e3 := tx.SAdd(name("set"), b("m"))
				_, e4 := tx.ZPut(name("zset"), b("m"), one, 0)
				return errors.Join(e1, e2, e3, e4)
			})
			if err := d.Close(ctx); err != nil {
				t.Fatal(err)
			}
			d = openOn(t, fs, db.Options{})
			if d.Split() != split {
				t.Fatalf("split is %v", d.Split())
			}
			update(t, d, func(tx *db.Tx) error {
				if n := tx.Keys(db.None); n != 5 {
					t.Errorf("%d keys, want 5", n)
				}
				v, err := tx.Index(name("list"), -1)
				if string(v.Text()) != "a" || err != nil {
					t.Errorf("last of list %q, %v", v, err)
				}
				s, ok, err := tx.ZScore(name("zset"), b("m"))
				if s != one || !ok || err != nil {
					t.Errorf("score %v %v %v", s, ok, err)
				}
				_, err = tx.HGet(name("set"), b("m"))
				if (err == nil) != split || !split && !errors.Is(err, db.ErrType) {
					t.Errorf("hash call on a set: %v", err)
				}
				return nil
			})
		})
	}
}

// A list behaves as a slice does, whatever is done to it.
func TestListModel(t *testing.T) {
	tiertest.Standard(t)
	d := openOn(t, vfs.NewMem(), db.Options{MaxPointDeletes: 2})
	seed := tiertest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	var want []string
	key := b("l")
	for i := range 800 {
		update(t, d, func(tx *db.Tx) error {
			x := fmt.Sprint(rng.IntN(10))
			switch op := rng.IntN(8); op {
			case 0, 1:
				tx.Push(key, true, raw(x))
				want = append([]string{x}, want...)
			case 2, 3:
				tx.Push(key, false, raw(x))
				want = append(want, x)
			case 4:
				v, _ := tx.Pop(key, i%2 == 0)
				if len(want) > 0 {
					at := len(want) - 1
					if i%2 == 0 {
						at = 0
					}
					if string(v.Text()) != want[at] {
						t.Fatalf("popped %s, want %s", v.Text(), want[at])
					}
					want = append(want[:at:at], want[at+1:]...)
				}
			case 5:
				tx.Insert(key, i%2 == 0, b(x), raw("new"))
				for at, w := range want {
					if w == x {
						if i%2 != 0 {
							at++
						}
						want = append(want[:at:at], append([]string{"new"}, want[at:]...)...)
						break
					}
				}
			case 6:
				n := int64(rng.IntN(5) - 2)
				tx.Remove(key, n, b(x))
				want = remove(want, int(n), x)
			case 7:
				if i%10 == 0 && len(want) > 4 {
					tx.Trim(key, 1, -2)
					want = want[1 : len(want)-1]
				}
			}
			var have []string
			tx.Range(key, 0, -1, func(v db.Value) bool { have = append(have, string(v.Text())); return true })
			if fmt.Sprint(have) != fmt.Sprint(want) {
				t.Fatalf("step %d: list is\n%v, want\n%v", i, have, want)
			}
			return nil
		})
	}
}

func remove(list []string, n int, x string) []string {
	back := n < 0
	left := max(n, -n)
	if n == 0 {
		left = len(list)
	}
	keep := make([]bool, len(list))
	for i := range list {
		at := i
		if back {
			at = len(list) - 1 - i
		}
		keep[at] = list[at] != x || left == 0
		if !keep[at] {
			left--
		}
	}
	out := []string{}
	for i, k := range keep {
		if k {
			out = append(out, list[i])
		}
	}
	return out
}

// Values come back as they went in.
func TestValues(t *testing.T) {
	when := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	for _, x := range []any{[]byte{0, 1}, "中文字", int64(-5), 1.0, 0.1, true, false, when,
		[]any{int64(1), 2.0, nil, "x", []byte("y"), when}, map[string]any{"Upper": map[string]any{"a": []any{}}}} {
		v, err := db.ValueOf(x)
		if err != nil {
			t.Fatal(err)
		}
		if back, err := v.Any(); err != nil || !reflect.DeepEqual(back, x) {
			t.Errorf("%#v came back as %#v, %v", x, back, err)
		}
	}
	if _, err := db.ValueOf(nil); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("nil: %v", err)
	}
}

// An update that fails leaves nothing, in memory as in the index.
func TestUpdateFails(t *testing.T) {
	d := openOn(t, vfs.NewMem(), db.Options{})
	update(t, d, func(tx *db.Tx) error { _, err := tx.HSet(b("h"), b("f"), raw("1")); return err })
	stop := errors.New("stop")
	if err := d.Update(ctx, func(tx *db.Tx) error {
		tx.HSet(b("h"), b("f"), raw("2"))
		tx.HSet(b("h"), b("g"), raw("2"))
		tx.Set(b("s"), raw("2"), false)
		return stop
	}); err != stop {
		t.Fatal(err)
	}
	update(t, d, func(tx *db.Tx) error {
		v, _ := tx.HGet(b("h"), b("f"))
		n, _ := tx.Len(db.Hash, b("h"))
		if string(v.Text()) != "1" || n != 1 || tx.Keys(db.None) != 1 || tx.Exists(db.None, b("s")) {
			t.Errorf("f=%s, %d fields, %d keys", v.Text(), n, tx.Keys(db.None))
		}
		return nil
	})
}

// Transactions conflict when they touch the same elements, and only then.
func TestConflicts(t *testing.T) {
	hset := func(field, val string) func(*db.Tx) error {
		return func(tx *db.Tx) error { _, err := tx.HSet(b("h"), b(field), raw(val)); return err }
	}
	hget := func(field string) func(*db.Tx) error {
		return func(tx *db.Tx) error { _, err := tx.HGet(b("h"), b(field)); return err }
	}
	hlen := func(tx *db.Tx) error { _, err := tx.Len(db.Hash, b("h")); return err }
	push := func(tx *db.Tx) error { _, err := tx.Push(b("l"), true, raw("x")); return err }
	set := func(key string) func(*db.Tx) error {
		return func(tx *db.Tx) error { tx.Set(b(key), raw("x"), false); return nil }
	}
	del := func(tx *db.Tx) error { tx.Del(db.None, b("h")); return nil }
	for _, c := range []struct {
		name       string
		before     func(*db.Tx) error
		mine, more func(*db.Tx) error
		other      func(*db.Tx) error
		conflict   bool
	}{
		{"other field", hset("a", "0"), hset("f", "1"), nil, hset("g", "1"), false},
		{"same field", hset("f", "0"), hset("f", "1"), nil, hset("f", "1"), true},
		{"field read", hset("f", "0"), hget("f"), set("s"), hset("f", "1"), true},
		{"new hash, other field", nil, hset("f", "1"), nil, hset("g", "1"), false},
		{"new hash, same field", nil, hset("f", "1"), nil, hset("f", "2"), true},
		{"size read", hset("a", "0"), hlen, set("s"), hset("g", "1"), true},
		{"hash removed", hset("f", "0"), hset("f", "1"), nil, del, true},
		{"list", push, push, nil, push, true},
		{"string", set("s"), set("s"), nil, set("s"), true},
		{"other key", nil, set("s"), nil, set("t"), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := openOn(t, vfs.NewMem(), db.Options{})
			if c.before != nil {
				update(t, d, c.before)
			}
			tx, err := d.Begin(ctx, time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			defer tx.Rollback()
			for _, fn := range []func(*db.Tx) error{c.mine, c.more} {
				if fn != nil {
					if err := tx.Run(fn); err != nil {
						t.Fatal(err)
					}
				}
			}
			update(t, d, c.other)
			if err := tx.Commit(ctx); errors.Is(err, atoll.ErrConflict) != c.conflict || !c.conflict && err != nil {
				t.Errorf("commit: %v, want conflict %v", err, c.conflict)
			}
			if err := tx.Commit(ctx); !errors.Is(err, db.ErrTxDone) {
				t.Errorf("second commit: %v", err)
			}
		})
	}
}

// Transactions that add to a counter, and are tried again after a conflict, lose
// nothing.
func TestNoLostUpdate(t *testing.T) {
	d := openOn(t, vfs.NewMem(), db.Options{})
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for done := 0; done < 25; {
				tx, err := d.Begin(ctx, time.Minute)
				if err != nil {
					t.Error(err)
					return
				}
				err = tx.Run(func(tx *db.Tx) error { _, err := tx.HIncrBy(b("h"), b("n"), 1); return err })
				if err == nil {
					err = tx.Commit(ctx)
				}
				if err == nil {
					done++
				} else if !errors.Is(err, atoll.ErrConflict) {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	update(t, d, func(tx *db.Tx) error {
		if v, _ := tx.HGet(b("h"), b("n")); string(v.Text()) != "100" {
			t.Errorf("counter is %s, want 100", v.Text())
		}
		return nil
	})
}

// A transaction whose time is over is rolled back.
func TestTimeout(t *testing.T) {
	d := openOn(t, vfs.NewMem(), db.Options{})
	tx, err := d.Begin(ctx, time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	set := func(tx *db.Tx) error { tx.Set(b("k"), raw("v"), false); return nil }
	for !errors.Is(tx.Run(set), db.ErrTxTimeout) {
	}
	if err := tx.Commit(ctx); !errors.Is(err, db.ErrTxTimeout) {
		t.Errorf("commit: %v", err)
	}
	update(t, d, func(tx *db.Tx) error {
		if tx.Exists(db.None, b("k")) {
			t.Error("a transaction that ran out of time left a key")
		}
		return nil
	})
}

// Keys are gone at their time, also from the count, without anyone looking.
func TestExpiry(t *testing.T) {
	tiertest.Standard(t)
	var mu sync.Mutex
	now := int64(1000)
	clock := func() int64 { mu.Lock(); defer mu.Unlock(); return now }
	d := openOn(t, vfs.NewMem(), db.Options{Clock: clock})
	update(t, d, func(tx *db.Tx) error {
		tx.Set(b("a"), raw("v"), false)
		tx.Expire(db.None, b("a"), 2000)
		tx.HSet(b("h"), b("f"), raw("v"))
		tx.Expire(db.None, b("h"), 1500)
		tx.Set(b("stays"), raw("v"), false)
		return nil
	})
	mu.Lock()
	now = 3000
	mu.Unlock()
	update(t, d, func(tx *db.Tx) error {
		if tx.Exists(db.None, b("a")) {
			t.Error("expired key is there")
		}
		return nil
	})
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		var n int64
		d.View(ctx, func(tx *db.Tx) error { n = tx.Keys(db.None); return nil })
		if n == 1 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d keys, want 1", n)
		}
	}
}

// After a power cut everything acknowledged is there and units are whole.
func TestCrash(t *testing.T) {
	tiertest.Standard(t)
	seed := tiertest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	fs := vfs.NewCrashableMem()
	d, err := db.OpenFS(fs, db.Options{Memory: db.NewMemory(1 << 20)})
	if err != nil {
		t.Fatal(err)
	}
	var acked [4]int
	var clones []*vfs.MemFS
	var wants [][4]int
	var mu sync.Mutex
	var wg sync.WaitGroup
	for w := range acked {
		wg.Go(func() {
			for i := 1; i <= 300; i++ {
				err := d.Update(ctx, func(tx *db.Tx) error { // two keys that must agree
					v := raw(fmt.Sprintf("%d%0300d", i, 0))
					tx.Set(fmt.Appendf(nil, "a%d", w), v, false)
					_, err := tx.Push(fmt.Appendf(nil, "l%d", w), i%2 == 0, v)
					return err
				})
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				acked[w] = i
				if i%60 == 0 {
					wants = append(wants, acked)
					clones = append(clones, fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng}))
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	if err := d.Close(ctx); err != nil {
		t.Fatal(err)
	}
	for i, c := range clones {
		d := openOn(t, c, db.Options{})
		update(t, d, func(tx *db.Tx) error {
			for w, want := range wants[i] {
				n, err := tx.Len(db.List, fmt.Appendf(nil, "l%d", w))
				if int(n) < want || err != nil {
					t.Errorf("clone %d: list %d has %d of %d, %v", i, w, n, want, err)
				}
				v, _ := tx.Get(fmt.Appendf(nil, "a%d", w))
				if n > 0 && string(v.Text()) != fmt.Sprintf("%d%0300d", n, 0) {
					t.Errorf("clone %d: list %d has %d, its twin says %.5s", i, w, n, v.Text())
				}
			}
			return nil
		})
	}
}
