package db

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	spillElements = 1500
	spillLimit    = 128 << 10
)

// openToSpill returns a database with a large key of each kind. The hash has expiries and the stream has groups.
func openToSpill(t *testing.T, fs vfs.FS, limit int) *DB {
	d := openLimited(t, fs, Options{MaxUnitBytes: limit, MaxPointDeletes: 64})
	tx := d.Enter()
	appendElements(tx, 0, spillElements)
	tx.Set([]byte("string"), Raw(bytes.Repeat([]byte("abc"), 100_000)), false)
	tx.Expire(List, []byte(listKey), 5000)
	s, _ := tx.Entries([]byte(streamKey), false)
	for _, name := range []string{"g1", "g2"} {
		g := s.NewGroup([]byte(name), StreamID{Ms: 7}, 7)
		g.Keep(&Consumer{Name: []byte(name)})
		for i := range spillElements / 4 {
			g.Deliver(StreamID{Ms: uint64(i + 1)}, Delivery{Consumer: []byte(name), Count: int64(i)})
		}
	}
	for i := range spillElements {
		_, _ = tx.SAdd([]byte("set"), elementName(i))
		_, _ = tx.HSetUntil([]byte("hash"), elementName(i), Raw(elementName(i)), int64(i%2*(2000+i)))
	}
	if err := d.Sync(t.Context(), tx.Leave()); err != nil {
		t.Fatal(err)
	}
	return d
}

// describeKey returns all that a key holds.
func describeKey(d *DB, name string) string {
	tx := d.Enter()
	defer tx.Leave()
	key := []byte(name)
	expire, _ := tx.Expires(None, key)
	all := fmt.Append(nil, tx.Kind(key), expire, tx.Part(key, 0, 1<<30))
	add := func(parts ...any) bool { all = fmt.Append(all, parts...); return true }
	_ = tx.Range(key, 0, -1, func(v Value) bool { return add(string(v)) })
	_ = tx.ZScores(key, MinScore, MaxScore, false, func(m []byte, s Score) bool { return add(string(m), s) })
	_ = tx.Each(Set, key, Bound{}, Bound{}, false, func(m []byte, _ Value) bool { return add(string(m)) })
	_ = tx.EachField(key, Bound{}, Bound{}, false, func(f []byte, v Value, at int64) bool { return add(string(f), string(v), at) })
	if s, _ := tx.Entries(key, false); s != nil {
		add(s.State())
		s.Each(StreamID{}, MaxStreamID(), false, func(id StreamID, fields [][]byte) bool { return add(id, string(fields[0])) })
		for _, g := range s.Groups() {
			add(g.Name, g.Last, g.Pending, *g.Consumers()[0])
			g.Deliveries(StreamID{}, MaxStreamID(), func(id StreamID, d Delivery) bool { return add(id, d.Count) })
		}
	}
	return string(all)
}

// elementsAfterSweep removes all garbage, and counts the records of elements that are left.
func elementsAfterSweep(t *testing.T, d *DB) (n int) {
	if err := d.Check(t.Context()); err != nil {
		t.Error(err)
	}
	tx := d.Enter()
	defer tx.Leave()
	for range 3 {
		tx.Unit()
		tx.sweepLitter()
	}
	for _, prefix := range []byte{prefixElement, prefixScore} {
		it := tx.walk([]byte{prefix}, []byte{prefix + 1}, false)
		for it.next() {
			n++
		}
		it.close()
	}
	return n
}

// A change that is too large for memory has the same result as without a limit. After a rollback or a crash it leaves
// no trace, and its id is not used again.
func TestLargeChangesAreSpilled(t *testing.T) {
	const n = spillElements
	fs := vfs.NewCrashableMem()
	d, plain := openToSpill(t, fs, spillLimit), openToSpill(t, vfs.NewMem(), 0)
	list, zset := []byte(listKey), []byte(zsetKey)
	for _, row := range []struct {
		key    string
		change func(*Tx)
	}{
		{"copy", func(tx *Tx) { tx.Copy([]byte(streamKey), []byte("copy"), true) }},
		{zsetKey, func(tx *Tx) { _, _ = tx.ZRemRanks(zset, 100, 400) }},
		{zsetKey, func(tx *Tx) { _, _ = tx.ZRemNames(zset, Bound{Name: elementName(50)}, Bound{Name: elementName(600)}) }},
		{zsetKey, func(tx *Tx) { _ = tx.ZPop(zset, true, 300, func([]byte, Score) {}) }},
		{zsetKey, func(tx *Tx) { _ = tx.ZPop(zset, false, 300, func([]byte, Score) {}) }},
		{listKey, func(tx *Tx) { _, _ = tx.Insert(list, false, elementName(n/2), Raw(elementName(n/3))) }},
		{listKey, func(tx *Tx) { _, _ = tx.Remove(list, 0, elementName(n/3)) }},
		{"set", func(tx *Tx) { _, _ = tx.SPop([]byte("set"), n/3, rand.New(rand.NewPCG(1, 2))) }},
	} {
		before, records := describeKey(d, row.key), elementsAfterSweep(t, d)
		var crashed *DB
		err := d.Update(t.Context(), func(tx *Tx) error {
			row.change(tx)
			if err := d.index.LogData(nil, pebble.Sync); err != nil {
				return err
			}
			crashed = openLimited(t, fs.CrashClone(vfs.CrashCloneCfg{}), Options{})
			after := crashed.Enter()
			defer after.Leave()
			if id := tx.find(0, []byte(row.key)).row.id; id > after.Seq() {
				t.Errorf("%s: id %d would be used again", row.key, id)
			}
			return errors.ErrUnsupported
		})
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Fatalf("%s: %v", row.key, err)
		}
		for _, d := range []*DB{d, crashed} {
			if elementsAfterSweep(t, d) != records || describeKey(d, row.key) != before {
				t.Errorf("%s: an unfinished change has left something", row.key)
			}
		}
		for _, d := range []*DB{d, plain} {
			mustUpdate(t, d, func(tx *Tx) error { row.change(tx); return nil })
		}
		same := elementsAfterSweep(t, d) == elementsAfterSweep(t, plain) && describeKey(d, row.key) == describeKey(plain, row.key)
		if !same || describeKey(d, row.key) == before {
			t.Errorf("%s: the result is wrong", row.key)
		}
	}
}

// Keys that are larger than the limit are copied whole, within a database and to another.
func TestLargeKeysAreCopied(t *testing.T) {
	d, other := openToSpill(t, vfs.NewMem(), spillLimit), openLimited(t, vfs.NewMem(), Options{MaxUnitBytes: spillLimit})
	records, to := elementsAfterSweep(t, d), []byte("copy")
	for i, name := range []string{"string", listKey, "hash", "set", zsetKey, streamKey} {
		kind, from, want := String+Kind(i), []byte(name), describeKey(d, name)
		for _, replace := range []bool{true, false} {
			mustUpdate(t, d, func(tx *Tx) error {
				if !tx.Large(from) || tx.Copy(from, to, replace) != replace {
					t.Errorf("%s with replace %v is not large, or has the wrong result", name, replace)
				}
				return nil
			})
			if copied, err := d.CopyTo(t.Context(), other, kind, from, to, replace, nil, time.Hour); err != nil || copied != replace {
				t.Errorf("%s with replace %v: %v, %v", name, replace, copied, err)
			}
		}
		elementsAfterSweep(t, other)
		if elementsAfterSweep(t, d); describeKey(d, "copy") != want || describeKey(other, "copy") != want {
			t.Errorf("a copy of %s differs", name)
		}
	}
	for d, want := range map[*DB]int{d: records, other: 0} {
		mustUpdate(t, d, func(tx *Tx) error { tx.Del(None, to); return nil })
		if have := elementsAfterSweep(t, d); have != want {
			t.Errorf("%d records are left, want %d", have, want)
		}
	}
}

// A copy that is interrupted stores no key, and what has arrived of it is swept.
func TestInterruptedCopy(t *testing.T) {
	d := openToSpill(t, vfs.NewMem(), spillLimit)
	for name, interrupt := range map[string]func(*DB){
		"clear": func(other *DB) { other.tx.clearAll() },
		"full":  func(other *DB) { other.SetFull(true) },
	} {
		other, interrupted := openLimited(t, vfs.NewMem(), Options{}), false
		tx := other.Enter()
		other.clock = func() int64 { // A turn begins with this call.
			if !interrupted && other.tx.work > spillElements/2 {
				interrupted = true
				interrupt(other)
			}
			return 1000
		}
		tx.Leave()
		copied, err := d.CopyTo(t.Context(), other, ZSet, []byte(zsetKey), []byte("copy"), true, nil, time.Hour)
		if left := elementsAfterSweep(t, other); copied || err == nil || left > 0 {
			t.Errorf("%s: %v, %v, and %d records are left", name, copied, err, left)
		}
	}
}

type yieldCounter int

func (n *yieldCounter) Yield()                  { *n++ }
func (n *yieldCounter) Patience() time.Duration { return time.Hour }
func (n *yieldCounter) Offload(work func())     { work() }

// Copies and refills let other clients run.
func TestSpillsYield(t *testing.T) {
	d := openToSpill(t, vfs.NewMem(), spillLimit)
	for name, change := range map[string]func(*Tx){
		"copy":   func(tx *Tx) { tx.Copy([]byte(listKey), []byte("copy"), true) },
		"refill": func(tx *Tx) { _, _ = tx.ZRemRanks([]byte(zsetKey), 0, 199) },
	} {
		var yields yieldCounter
		mustUpdate(t, d, func(tx *Tx) error { tx.SetScheduler(&yields); change(tx); return nil })
		if yields < spillElements/yieldSteps {
			t.Errorf("%s has yielded %d times", name, yields)
		}
	}
}
