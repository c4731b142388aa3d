package db

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func openPacking(t *testing.T, packing bool) *DB {
	t.Helper()
	d, err := OpenMemory(Options{Clock: func() int64 { return 1000 }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Abort)
	d.noPacking = !packing
	return d
}

func mustUpdate(t *testing.T, d *DB, fn func(tx *Tx) error) {
	t.Helper()
	if err := d.Update(t.Context(), fn); err != nil {
		t.Fatal(err)
	}
}

func setFields(key string, names ...string) func(*Tx) error {
	return func(tx *Tx) error {
		for _, name := range names {
			if _, err := tx.HSet([]byte(key), []byte(name), Raw([]byte("1"))); err != nil {
				return err
			}
		}
		return nil
	}
}

// randomCommand returns a command on a few keys, which returns its result.
func randomCommand(rng *rand.Rand) func(*Tx) string {
	name := func() []byte { return fmt.Append(nil, rng.IntN(1<<rng.IntN(8))) }
	n, field := rng.IntN(3), name()
	hash, set := fmt.Append(nil, "h", n), fmt.Append(nil, "s", n)
	value := Raw(bytes.Repeat(name(), rng.IntN(1<<rng.IntN(9))))
	low, high, back := Bound{}, Bound{}, rng.IntN(2) == 0
	if rng.IntN(2) == 0 {
		low = Bound{name(), rng.IntN(2) == 0}
	}
	if rng.IntN(2) == 0 {
		high = Bound{name(), rng.IntN(2) == 0}
	}
	each := func(tx *Tx, kind Kind, key []byte) (all string) {
		_ = tx.Each(kind, key, low, high, back, func(name []byte, v Value) bool {
			all += fmt.Sprintf("%s=%s ", name, v)
			return true
		})
		return all
	}
	seed, rare, which := rng.Uint64(), rng.IntN(12) == 0, rng.IntN(24)
	list, stream, text := []byte("l"), []byte("x"), []byte("t")
	return func(tx *Tx) string {
		switch which {
		case 0, 1, 2:
			return fmt.Sprint(tx.HSet(hash, field, value))
		case 3, 4, 5, 6:
			return fmt.Sprint(tx.SAdd(set, field))
		case 7:
			return fmt.Sprint(tx.HDel(hash, field))
		case 8:
			return fmt.Sprint(tx.SRem(set, field))
		case 9:
			return fmt.Sprint(tx.HGet(hash, field))
		case 10:
			return each(tx, Hash, hash) + each(tx, Set, set)
		case 11:
			return fmt.Sprint(tx.Random(Set, set, 3, rand.New(rand.NewPCG(seed, 0))))
		case 12:
			return fmt.Sprint(tx.Rename(None, hash, []byte("h0")))
		case 13:
			return fmt.Sprint(rare && tx.Del(None, set), tx.Del(None, []byte("h0")), tx.Keys(None))
		case 14:
			if rare {
				return fmt.Sprint(tx.HExpire(hash, field, 5000))
			}
			return fmt.Sprint(tx.HExpires(hash, field))
		case 15, 16:
			return fmt.Sprint(tx.Push(list, back, Raw(field)))
		case 17:
			return fmt.Sprint(tx.Remove(list, int64(n-1), field))
		case 18:
			s, _ := tx.Entries(stream, true)
			s.Add(s.State().Last.Next(), [][]byte{field, field})
			return fmt.Sprint(s.Trim(Trim{Keep: 5}), s.First(), s.State())
		case 19:
			length, _ := tx.Strlen(text)
			_, _ = tx.Patch(text, length, field, "append")
			return fmt.Sprint(tx.Get(text))
		case 20:
			at, _ := tx.Expires(None, set)
			return fmt.Sprint(at, tx.Expire(None, set, int64(n)*9000))
		case 21:
			_, _ = tx.ZPut([]byte("z"), field, Score(seed), 0)
			return each(tx, ZSet, []byte("z"))
		case 22:
			if rare && n == 0 {
				tx.clearAll()
			}
		}
		return fmt.Sprint(tx.Exists(None, hash), tx.Exists(None, list), tx.Keys(None))
	}
}

// Packing changes no result. Nor do units that are rolled back between others of the same turn: the second database
// does not pack, sees none of those, and syncs after each unit.
func TestPackingAndUndoChangeNoResult(t *testing.T) {
	undone := errors.New("undone")
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 1))
		d, plain := openPacking(t, true), openPacking(t, false)
		for range 30 {
			tx := d.Enter()
			for range rng.IntN(40) {
				var unit []func(*Tx) string
				for range 1 + rng.IntN(8) {
					unit = append(unit, randomCommand(rng))
				}
				var got, want []string
				fail := rng.IntN(3) == 0
				_ = tx.Whole(func() error {
					for _, command := range unit {
						got = append(got, command(tx))
					}
					if fail {
						return undone
					}
					return nil
				})
				if fail {
					continue
				}
				mustUpdate(t, plain, func(tx *Tx) error {
					for _, command := range unit {
						want = append(want, command(tx))
					}
					return nil
				})
				if fmt.Sprint(got) != fmt.Sprint(want) {
					tx.Leave()
					t.Fatalf("seed %d: results\n%.300q, want\n%.300q", seed, got, want)
				}
			}
			if err := errors.Join(d.Sync(t.Context(), tx.Leave()), d.Check(t.Context())); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
	}
}

// The records of format 6 are written as they were, beside those of earlier formats.
func TestGoldenPackedRecords(t *testing.T) {
	d := openPacking(t, false)
	mustUpdate(t, d, setFields("old", "a"))
	if d.tx.counters.format != formatVersion {
		t.Errorf("format %d without a packed key", d.tx.counters.format)
	}
	d.noPacking = false
	mustUpdate(t, d, func(tx *Tx) error {
		_, err := tx.SAdd([]byte("s"), []byte("m"))
		return errors.Join(err, setFields("h", "b", "", "a")(tx), setFields("old", "b")(tx))
	})
	var have strings.Builder
	for _, r := range recordsOf(d) {
		fmt.Fprintf(&have, "%x=%x\n", r.key, r.val)
	}
	const path = "testdata/v6.records"
	if os.Getenv("REWRITE") != "" {
		if err := os.WriteFile(path, []byte(have.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(path); err != nil || string(want) != have.String() {
		t.Errorf("the records are\n%sfor ever they are\n%s%v", have.String(), want, err)
	}
}

// Transactions conflict over single fields of a packed hash, even when either side unpacks it.
func TestConflictsOfPackedFields(t *testing.T) {
	var many, more []string
	for i := range maxPackedElements {
		many, more = append(many, fmt.Sprint("many", i)), append(more, fmt.Sprint("more", i))
	}
	read := func(name string) func(*Tx) error {
		return func(tx *Tx) error { _, err := tx.HGet([]byte("h"), []byte(name)); return err }
	}
	remove := func(tx *Tx) error { _, err := tx.HDel([]byte("h"), []byte("a")); return err }
	for i, c := range []struct {
		mine, other func(*Tx) error
		conflict    bool
	}{
		{setFields("h", "a"), setFields("h", "b"), false},
		{setFields("h", "a"), setFields("h", "a"), true},
		{read("a"), remove, true},
		{read("b"), remove, false},
		{read("c"), setFields("h", "c"), true},
		{read("a"), setFields("h", many...), false},
		{read("a"), setFields("h", append(many, "a")...), true},
		{setFields("h", many...), setFields("h", "a"), false},
		{setFields("h", many...), setFields("h", more...), false},
		{setFields("h", append(many, "a")...), setFields("h", "a"), true},
	} {
		d := openPacking(t, true)
		mustUpdate(t, d, setFields("h", "a", "b"))
		txn, err := d.Begin(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(txn.Run(c.mine), txn.Run(setFields("elsewhere", "a"))); err != nil {
			t.Fatal(err)
		}
		mustUpdate(t, d, c.other)
		if err := txn.Commit(t.Context()); errors.Is(err, atoll.ErrConflict) != c.conflict || err != nil && !c.conflict {
			t.Errorf("case %d: %v", i, err)
		}
	}
}

// Each element of a packed row that was accepted is found, and the row is written the same.
func FuzzPackedRow(f *testing.F) {
	f.Add((&row{kind: Hash, seq: 3, id: 1, count: 2, packed: packed{}.add(nil, []byte{0}).add([]byte("a"), []byte{0, '1'})}).append(nil))
	f.Fuzz(func(t *testing.T, p []byte) {
		w, err := decodeRow(p)
		if err != nil {
			return
		}
		for rest := w.packed; len(rest) > 0; {
			var name, val []byte
			name, val, rest = rest.cut()
			if found, _, _ := w.packed.find(name); found == nil || !bytes.Equal(found, val) {
				t.Errorf("element %q is %q, not %q", name, found, val)
			}
		}
		if again, err := decodeRow(w.append(nil)); err != nil || !bytes.Equal(again.packed, w.packed) {
			t.Errorf("%+v became %+v, %v", w, again, err)
		}
	})
}
