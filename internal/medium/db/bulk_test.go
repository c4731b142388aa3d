package db_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// bulkKey is a key with its elements, or with the parts of its string.
type bulkKey struct {
	name     string
	kind     db.Kind
	expire   int64
	elements []string
}

// openSmall opens a database whose bulk loads have the least memory, 4 MiB.
func openSmall(t *testing.T, fs vfs.FS, split bool) *db.DB {
	return openWith(t, fs, split, 8<<20)
}

func openWith(t *testing.T, fs vfs.FS, split bool, bytes int64) *db.DB {
	memory := db.NewMemory(bytes)
	t.Cleanup(memory.Close)
	return openOn(t, fs, db.Options{Memory: memory, Split: split})
}

// loadBulk loads keys. Those of kind None are only reserved. The position of a key is 1000 times
// its index, and those of its elements follow.
func loadBulk(d *db.DB, keys []bulkKey) error {
	bulk, err := d.BeginBulk(ctx)
	if err != nil {
		return err
	}
	defer bulk.Close()
	for i, k := range keys {
		if err := k.addTo(bulk, 1000*int64(i)); err != nil {
			return err
		}
	}
	return bulk.Finish()
}

func (k bulkKey) addTo(bulk *db.Bulk, position int64) (err error) {
	if k.kind == db.None {
		return bulk.Reserve(b(k.name), position)
	}
	bulk.BeginKey(b(k.name), k.kind, k.expire, position)
	for i, e := range k.elements {
		switch position++; k.kind {
		case db.String:
			err = bulk.AddPart(b(e))
		case db.List:
			err = bulk.AddElement(b(e))
		case db.Hash:
			err = bulk.AddField(b(e), fmt.Append(nil, i), position)
		case db.Set:
			err = bulk.AddMember(b(e), position)
		default:
			err = bulk.AddScored(b(e), db.Score(i%7), position)
		}
		if err != nil {
			return err
		}
	}
	return bulk.EndKey()
}

// put makes the same key by commands.
func (k bulkKey) put(tx *db.Tx) (err error) {
	for i, e := range k.elements {
		switch k.kind {
		case db.String:
			tx.Set(b(k.name), raw(strings.Join(k.elements, "")), false)
		case db.List:
			_, err = tx.Push(b(k.name), false, raw(e))
		case db.Hash:
			_, err = tx.HSet(b(k.name), b(e), raw(fmt.Sprint(i)))
		case db.Set:
			_, err = tx.SAdd(b(k.name), b(e))
		default:
			_, err = tx.ZPut(b(k.name), b(e), db.Score(i%7), 0)
		}
		if err != nil {
			return err
		}
	}
	tx.Expire(k.kind, b(k.name), k.expire)
	return nil
}

// sameAs reports whether a database has the key. It asks as commands do, not by walking alone.
func (k bulkKey) sameAs(got, want *db.Tx) bool {
	describe := func(tx *db.Tx) (all [][]byte) {
		name := b(k.name)
		at, exists := tx.Expires(k.kind, name)
		all = append(all, fmt.Append(nil, at, exists))
		switch k.kind {
		case db.String:
			v, _ := tx.Get(name)
			all = append(all, v)
		case db.List:
			_ = tx.Range(name, 0, -1, func(v db.Value) bool { all = append(all, bytes.Clone(v)); return true })
		default:
			_ = tx.Each(k.kind, name, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value) bool { all = append(all, name, v); return true })
		}
		return all
	}
	return slices.EqualFunc(describe(got), describe(want), bytes.Equal)
}

// awkwardNames returns different names in no order. Many are prefixes of others or end in zeros.
func awkwardNames(rng *rand.Rand, n int, prefix string) (names []string) {
	seen := map[string]bool{}
	for len(names) < n {
		name := []byte(prefix)
		for range rng.IntN(12) {
			name = append(name, "\x00a\xff"[rng.IntN(3)])
		}
		if !seen[string(name)] {
			seen[string(name)], names = true, append(names, string(name))
		}
	}
	return names
}

func withSuffix(names []string, suffix string) []string {
	for i := range names {
		names[i] += suffix
	}
	return names
}

// filler returns strings that take more than the memory of a bulk load.
func filler() (keys []bulkKey) {
	value := []string{strings.Repeat("v", 60<<10)}
	for i := range 80 {
		keys = append(keys, bulkKey{name: fmt.Sprint("filler", i), kind: db.String, elements: value})
	}
	return keys
}

func variedKeys(rng *rand.Rand) []bulkKey {
	long := strings.Repeat("p", 5000)
	keys := append(filler(),
		bulkKey{"long", db.String, farAway, []string{strings.Repeat("1", 256<<10), "2"}},
		bulkKey{"just long", db.String, 0, []string{strings.Repeat("3", 64<<10+1)}},
		bulkKey{"empty", db.Set, 0, nil},
		bulkKey{"beyond a page", db.List, 0, []string{"a", strings.Repeat("e", 1<<20), "z"}},
		bulkKey{"beyond the memory", db.List, 0, []string{"a", strings.Repeat("e", 5<<20), "z"}},
		bulkKey{"in several runs", db.ZSet, 0, withSuffix(awkwardNames(rng, 600, ""), long)})
	for _, name := range slices.Concat(awkwardNames(rng, 500, ""), awkwardNames(rng, 20, long)) {
		k := bulkKey{name: name, kind: db.String + db.Kind(rng.IntN(5)), elements: awkwardNames(rng, 1+rng.IntN(20), "")}
		if k.kind == db.String {
			k.elements = k.elements[:1]
		}
		if rng.IntN(2) == 0 {
			k.expire = farAway + rng.Int64N(10)
		}
		keys = append(keys, k)
	}
	rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	return keys
}

// A bulk load leaves what commands would, also over deleted keys and after a crash.
func TestBulkEqualsCommands(t *testing.T) {
	tiertest.Standard(t)
	for _, split := range []bool{false, true} {
		t.Run(fmt.Sprint("split=", split), func(t *testing.T) {
			seed := tiertest.Seed(t)
			keys := variedKeys(rand.New(rand.NewPCG(seed, 0)))
			fs := vfs.NewCrashableMem()
			d, twin := openSmall(t, fs, split), openSmall(t, vfs.NewMem(), split)
			update(t, d, func(tx *db.Tx) error { return cmp.Or(keys[0].put(tx), keys[1].put(tx)) })
			if err := loadBulk(d, keys); !errors.Is(err, atoll.ErrExist) {
				t.Fatalf("with keys: %v", err)
			}
			if _, err := d.Clear(ctx); err != nil {
				t.Fatal(err)
			}
			if err := loadBulk(d, keys); err != nil {
				t.Fatal(err)
			}
			later := bulkKey{"later", db.Set, 0, []string{"needs an id of its own"}}
			update(t, d, later.put)
			keys = append(keys, later)
			for _, k := range keys {
				update(t, twin, k.put)
			}
			<-twin.CountExpiring()
			for _, d := range []*db.DB{d, openSmall(t, fs.CrashClone(vfs.CrashCloneCfg{}), split)} {
				<-d.CountExpiring()
				compareKeys(t, d, twin, keys)
			}
			if names, _ := fs.List("/"); len(names) != 1 {
				t.Errorf("files are left: %v", names)
			}
		})
	}
}

func compareKeys(t *testing.T, d, twin *db.DB, keys []bulkKey) {
	got, want := d.Enter(), twin.Enter()
	defer got.Leave()
	defer want.Leave()
	if a, b := got.Census(), want.Census(); a.Keys != b.Keys || a.Expiring != b.Expiring {
		t.Errorf("census %+v, want %+v", a, b)
	}
	for _, k := range keys {
		if !k.sameAs(got, want) {
			t.Errorf("%v %.40q differs", k.kind, k.name)
		}
	}
}

// With more memory, rows are divided by their keys.
func TestBulkInRanges(t *testing.T) {
	value := []string{strings.Repeat("v", 20<<10)}
	var keys []bulkKey
	for _, name := range awkwardNames(rand.New(rand.NewPCG(1, 2)), 1200, "") {
		keys = append(keys, bulkKey{name, db.String, farAway, value})
	}
	d := openWith(t, vfs.NewMem(), false, 64<<20)
	if err := loadBulk(d, keys); err != nil {
		t.Fatal(err)
	}
	update(t, d, func(tx *db.Tx) error {
		for _, k := range keys {
			if n, err := tx.Strlen(b(k.name)); n != 20<<10 {
				t.Errorf("key %q has %d bytes: %v", k.name, n, err)
			}
		}
		return nil
	})
	d = openWith(t, vfs.NewMem(), false, 64<<20)
	defer d.Abort()
	if err := loadBulk(d, append(keys, keys[0])); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("with a duplicate: %v", err)
	}
}

func TestBulkRefusesDuplicates(t *testing.T) {
	long := strings.Repeat("n", 6000)
	one := func(name string, kind db.Kind) []bulkKey { return []bulkKey{{name, kind, farAway, []string{"v"}}} }
	apart := func(first string) []string { // The two duplicates end up in different runs.
		return slices.Concat([]string{first}, awkwardNames(rand.New(rand.NewPCG(1, 1)), 900, long), []string{first})
	}
	for name, c := range map[string]struct {
		split    bool
		keys     []bulkKey
		key      string
		member   bool
		position int64
	}{
		"near":            {keys: slices.Concat(one("k", db.String), one("k", db.Set)), key: "k", position: 1000},
		"among many":      {keys: slices.Concat(one("k", db.Set), filler()[:9], one("k", db.Set)), key: "k", position: 10_000},
		"far":             {keys: slices.Concat(one("", db.String), filler(), one("", db.List)), key: "", position: 81_000},
		"long":            {keys: slices.Concat(one(long, db.String), filler(), one(long, db.String)), key: long[:200], position: 81_000},
		"reserved":        {keys: slices.Concat(one("k", db.None), one("k", db.Hash)), key: "k", position: 1000},
		"of another kind": {split: true, keys: slices.Concat(one("k", db.Set), filler(), one("k", db.Hash)), key: "k", position: 81_000},
		"near field":      {keys: []bulkKey{{"h", db.Hash, 0, []string{"a", "b", "a"}}}, key: "h", member: true, position: 3},
		"far member":      {keys: append(one("k", db.Set), bulkKey{"s", db.Set, 0, apart("m")}), key: "s", member: true, position: 1902},
		"long member":     {keys: []bulkKey{{"z", db.ZSet, 0, apart(long + "m")}}, key: "z", member: true, position: 902},
	} {
		t.Run(name, func(t *testing.T) {
			d := openSmall(t, vfs.NewMem(), c.split)
			defer d.Abort()
			err := loadBulk(d, c.keys)
			e, ok := errors.AsType[*db.DuplicateError](err)
			if !ok || !errors.Is(err, atoll.ErrCorrupt) || fmt.Sprintf("%.200s", e.Key) != c.key || e.Member != c.member || e.Position != c.position {
				t.Errorf("%v: %.300s", err, fmt.Sprintf("%+v", e))
			}
		})
	}
}

// An element above the memory of a load is counted with its copies, and gone after Trim.
func TestBulkCountsLargeElements(t *testing.T) {
	pool := budget.New(16 << 20)
	memory, share := db.MemoryFrom(pool), pool.Share(budget.Imports)
	defer memory.Close()
	bulk, err := openOn(t, vfs.NewMem(), db.Options{Memory: memory}).BeginBulk(ctx)
	if err != nil {
		t.Fatal(err)
	}
	bulk.BeginKey(b("h"), db.Hash, 0, 0)
	if err := bulk.AddField(b("f"), make([]byte, 5<<20), 0); err != nil || share.Used() < 15<<20 {
		t.Errorf("%d bytes are counted: %v", share.Used(), err)
	}
	if err := bulk.Trim(); err != nil || share.Used() > 4<<20 {
		t.Errorf("%d bytes are left: %v", share.Used(), err)
	}
	if err := cmp.Or(bulk.EndKey(), bulk.Finish()); err != nil {
		t.Error(err)
	}
	if bulk.Close(); share.Used() != 0 {
		t.Errorf("%d bytes are left at the end", share.Used())
	}
}

// Closing the database does not wait for a load that waits for its input, and the load then fails.
func TestCloseDuringBulk(t *testing.T) {
	d := openSmall(t, vfs.NewMem(), false)
	bulk, err := d.BeginBulk(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer bulk.Close()
	for _, k := range filler() {
		err = cmp.Or(err, k.addTo(bulk, 0))
	}
	if err := cmp.Or(err, d.Close(ctx)); err != nil {
		t.Fatal(err)
	}
	if err := bulk.Finish(); !errors.Is(err, atoll.ErrClosed) {
		t.Errorf("it ends with %v", err)
	}
}

// Space runs out at each write in turn. The load then fails, or all of it is durable.
func TestBulkWithoutSpace(t *testing.T) {
	keys := []bulkKey{{"k", db.String, farAway, []string{"v"}}, {"z", db.ZSet, 0, []string{"a", "b"}}, {name: "reserved"}}
	for at, exhausted := 0, true; exhausted; at++ {
		onScarce(t, func(s scarce) {
			d := s.open()
			update(t, d, func(tx *db.Tx) error { tx.Set(b("k"), raw(""), false); tx.Del(db.None, b("k")); return nil })
			s.FailAfter(at)
			err := loadBulk(d, keys)
			if err == nil {
				_, err = view(d, contents)
			}
			exhausted = s.Exhausted()
			d.Abort()
			if err != nil {
				if !exhausted {
					t.Error(err)
				}
				return
			}
			s.Refill()
			d = s.open()
			defer d.Abort()
			if found, err := view(d, func(tx *db.Tx) string { return say(tx.Keys(db.None)) }); found != say(2) || cmp.Or(err, d.Check(ctx)) != nil {
				t.Errorf("write %d: %s keys, %v", at, found, cmp.Or(err, d.Check(ctx)))
			}
		})
	}
}
