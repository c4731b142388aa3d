package db

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The tests of this file use one key of each kind.
const listKey, zsetKey, streamKey = "l", "z", "x"

func openLimited(t *testing.T, fs vfs.FS, o Options) *DB {
	t.Helper()
	o.Clock = func() int64 { return 1000 }
	d, err := OpenFS(fs, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Abort)
	return d
}

func elementName(i int) []byte { return fmt.Appendf(nil, "%06d", i) }

// appendElements adds the elements from one number to another to each key.
func appendElements(tx *Tx, from, to int) {
	s, _ := tx.Entries([]byte(streamKey), true)
	for i := from; i < to; i++ {
		_, _ = tx.Push([]byte(listKey), false, Raw(elementName(i)))
		_, _ = tx.ZPut([]byte(zsetKey), elementName(i), Score(i), 0)
		s.Add(StreamID{Ms: s.State().Last.Ms + 1}, [][]byte{elementName(i), nil})
	}
}

// contents returns all elements, as walks and lookups find them.
func contents(tx *Tx, back bool) string {
	var all []byte
	_ = tx.Range([]byte(listKey), 0, -1, func(v Value) bool { all = fmt.Appendf(all, "%s ", v.Text()); return true })
	_ = tx.ZScores([]byte(zsetKey), MinScore, MaxScore, back, func(m []byte, s Score) bool { all = fmt.Appendf(all, "%s=%d ", m, s); return true })
	if s, _ := tx.Entries([]byte(streamKey), false); s != nil {
		s.Each(StreamID{}, MaxStreamID(), back, func(id StreamID, _ [][]byte) bool { all = fmt.Append(all, id); return true })
		for ms := max(s.State().Last.Ms, 40) - 40; ms <= s.State().Last.Ms; ms++ {
			all = fmt.Append(all, len(s.Get(StreamID{Ms: ms})))
		}
		all = fmt.Append(all, s.Len())
	}
	return string(all)
}

func randomRemoval(rng *rand.Rand) func(*Tx) string {
	which, a, b, back := rng.IntN(14), rng.IntN(30), rng.IntN(30), rng.IntN(2) == 0
	return func(tx *Tx) string {
		s, _ := tx.Entries([]byte(streamKey), true)
		switch which {
		case 0:
			return fmt.Sprint(tx.Trim([]byte(listKey), int64(a/3), int64(-1-b/3)))
		case 1:
			return fmt.Sprint(tx.Remove([]byte(listKey), int64(b%9-4), elementName(a)))
		case 2:
			return fmt.Sprint(tx.Push([]byte(listKey), true, Raw(elementName(a)), Raw(elementName(b))))
		case 3:
			return fmt.Sprint(tx.ZRemScores([]byte(zsetKey), Score(a), Score(a+b)))
		case 4:
			return fmt.Sprint(tx.ZRemRanks([]byte(zsetKey), int64(a/4), int64(-1-b/4)))
		case 5:
			return fmt.Sprint(tx.ZRemNames([]byte(zsetKey), Bound{elementName(a), back}, Bound{elementName(a + b), !back}))
		case 6:
			return fmt.Sprint(s.Trim(Trim{Keep: int64(a), Node: int64(b % 3)}), s.First())
		case 7:
			return fmt.Sprint(s.Trim(Trim{Keep: -1, Min: StreamID{Ms: max(s.State().Last.Ms+2, uint64(a)) - uint64(a)}}), s.First())
		case 8, 9:
			return contents(tx, back)
		}
		appendElements(tx, a, a+b)
		return ""
	}
}

// Range deletions and moves change no result, in units and transactions that may be rolled back, and after a crash. The
// second database deletes each element by itself, and sees only the units that count.
func TestRangeRemovalsChangeNoResult(t *testing.T) {
	rng, fs := rand.New(rand.NewPCG(tiertest.Seed(t), 0)), vfs.NewCrashableMem()
	d, plain := openLimited(t, fs, Options{MaxPointDeletes: 1}), openLimited(t, vfs.NewMem(), Options{MaxPointDeletes: math.MaxInt32})
	newUnit := func() (run func(*Tx) error, compare func()) {
		var got string
		unit, fail := []func(*Tx) string{}, []error{nil, nil, errors.ErrUnsupported}[rng.IntN(3)]
		for range 1 + rng.IntN(6) {
			unit = append(unit, randomRemoval(rng))
		}
		run = func(tx *Tx) error {
			got = ""
			for _, command := range unit {
				got += command(tx) + "\n"
			}
			return fail
		}
		return run, func() {
			have := got
			if _ = plain.Update(t.Context(), run); have != got {
				t.Errorf("results\n%s, want\n%s", have, got)
			}
		}
	}
	for round := 0; round < 40 && !t.Failed(); round++ {
		txn, err := d.Begin(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			run, compare := newUnit()
			_ = txn.Run(run)
			compare()
		}
		err = txn.Commit(t.Context())
		tx := d.Enter()
		for range 6 {
			run, compare := newUnit()
			_ = tx.Whole(func() error { return run(tx) })
			compare()
		}
		if err := errors.Join(err, d.Sync(t.Context(), tx.Leave()), d.Check(t.Context())); err != nil {
			t.Fatal(err)
		}
	}
	var states []string
	for _, d := range []*DB{plain, openLimited(t, fs.CrashClone(vfs.CrashCloneCfg{}), Options{})} {
		mustUpdate(t, d, func(tx *Tx) error { states = append(states, contents(tx, false)); return nil })
	}
	if states[0] != states[1] {
		t.Errorf("after a crash\n%s, want\n%s", states[1], states[0])
	}
}

// The work and memory of a removal that leaves a few elements do not depend on how many go.
func TestLargeRemovalsAreCheap(t *testing.T) {
	const keep = 10
	trim := func(tx *Tx, t Trim) error { s, err := tx.Entries([]byte(streamKey), false); s.Trim(t); return err }
	second := func(_ int64, err error) error { return err }
	removals := map[string]func(tx *Tx, n int) error{
		"LTRIM":            func(tx *Tx, _ int) error { return tx.Trim([]byte(listKey), -keep, -1) },
		"XTRIM MAXLEN":     func(tx *Tx, _ int) error { return trim(tx, Trim{Keep: keep}) },
		"XTRIM MINID":      func(tx *Tx, n int) error { return trim(tx, Trim{Keep: -1, Min: StreamID{Ms: uint64(n - keep)}}) },
		"ZREMRANGEBYRANK":  func(tx *Tx, _ int) error { return second(tx.ZRemRanks([]byte(zsetKey), keep, -keep)) },
		"ZREMRANGEBYSCORE": func(tx *Tx, n int) error { return second(tx.ZRemScores([]byte(zsetKey), keep, Score(n-keep))) },
		"ZREMRANGEBYLEX": func(tx *Tx, _ int) error {
			return second(tx.ZRemNames([]byte(zsetKey), Bound{Name: elementName(keep)}, Bound{}))
		},
	}
	works := map[string]int64{}
	for _, n := range []int{1000, 10_000} {
		d := openLimited(t, vfs.NewMem(), Options{})
		mustUpdate(t, d, func(tx *Tx) error { appendElements(tx, 0, n); return nil })
		for name, remove := range removals {
			_ = d.Update(t.Context(), func(tx *Tx) error {
				before := tx.work
				err := remove(tx, n)
				work := tx.work - before
				if records := len(tx.dirty); err != nil || records == 0 || records > 5*keep || n > 1000 && work > works[name] {
					t.Errorf("%s of %d: %d changed records, work %d after %d, %v", name, n, records, work, works[name], err)
				}
				works[name] = work
				return errors.ErrUnsupported
			})
		}
	}
}

// A unit that outgrows its memory changes nothing, wherever it is aborted, and the units before it stay.
func TestUnitsAreLimited(t *testing.T) {
	d := openLimited(t, vfs.NewMem(), Options{MaxUnitBytes: 64 << 10})
	tx := d.Enter()
	appendElements(tx, 0, 2000)
	tx.Leave()
	for name, change := range map[string]func(*Tx){
		"additions": func(tx *Tx) { appendElements(tx, 3000, 4000) },
		"removal":   func(tx *Tx) { _, _ = tx.ZRemRanks([]byte(zsetKey), 0, 400) },
		"insertion": func(tx *Tx) { _, _ = tx.Insert([]byte(listKey), true, elementName(400), Raw(nil)) },
		"gathering": func(tx *Tx) { _, _ = tx.Pop([]byte(listKey), true); _, _ = tx.Members(ZSet, []byte(zsetKey)) },
	} {
		run := func(tx *Tx) error { change(tx); return nil }
		tx := d.Enter()
		_, _, _ = tx.ZRank([]byte(zsetKey), elementName(1500), false)
		before := contents(tx, false)
		_, _ = tx.Push([]byte(listKey), true, Raw(nil))
		_, _ = tx.Pop([]byte(listKey), true)
		err := tx.Whole(func() error { return run(tx) })
		rank, _, _ := tx.ZRank([]byte(zsetKey), elementName(1500), false)
		if !errors.Is(err, ErrMemory) || contents(tx, false) != before || rank != 1500 {
			t.Errorf("%s: %v, rank %d, or the contents have changed", name, err, rank)
		}
		tx.Leave()
		txn, err := d.Begin(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		if err := txn.Run(run); !errors.Is(err, atoll.ErrTooLarge) {
			t.Errorf("%s in a transaction: %v", name, err)
		}
		if err := txn.Commit(t.Context()); !errors.Is(err, atoll.ErrTooLarge) {
			t.Errorf("commit after %s: %v", name, err)
		}
		tx = d.Enter()
		if contents(tx, false) != before {
			t.Errorf("%s in a transaction has changed the contents", name)
		}
		tx.Leave()
	}
	large := Raw(make([]byte, 1<<20)) // A single value is exempt.
	mustUpdate(t, d, func(tx *Tx) error { tx.Set([]byte("string"), large, false); return nil })
	mustUpdate(t, d, func(tx *Tx) error { _, err := tx.HSet([]byte("hash"), nil, large); return err })
	if err := d.Check(t.Context()); err != nil {
		t.Error(err)
	}
}

// A replay has to make the changes that its source has made, while the reads of others stay limited.
func TestReplayIsNotLimited(t *testing.T) {
	d := openLimited(t, vfs.NewMem(), Options{MaxUnitBytes: 64 << 10})
	d.SetReplaying(true)
	tx := d.Enter()
	defer tx.Leave()
	read := func() error { return tx.Reading(func() { _, _ = tx.Members(ZSet, []byte(zsetKey)) }) }
	if err := tx.Whole(func() error { appendElements(tx, 0, 2000); return read() }); err != nil {
		t.Errorf("the replay: %v", err)
	}
	tx.Unit()
	if err := read(); !errors.Is(err, ErrMemory) {
		t.Errorf("another's read: %v", err)
	}
}

// A read that is refused for memory leaves its transaction usable.
func TestRefusedReadKeepsTransaction(t *testing.T) {
	d := openLimited(t, vfs.NewMem(), Options{MaxUnitBytes: 64 << 10})
	tx := d.Enter()
	appendElements(tx, 0, 2000)
	tx.Leave()
	txn, err := d.Begin(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	pop := func(tx *Tx) error { _, err := tx.Pop([]byte(listKey), true); return err }
	first := txn.Run(pop)
	if err := txn.Run(func(tx *Tx) error { _, err := tx.Members(ZSet, []byte(zsetKey)); return err }); !errors.Is(err, ErrMemory) {
		t.Errorf("the read: %v", err)
	}
	if err := errors.Join(first, txn.Run(pop), txn.Commit(t.Context())); err != nil {
		t.Fatal(err)
	}
	tx = d.Enter()
	defer tx.Leave()
	if n, _ := tx.Len(List, []byte(listKey)); n != 1998 {
		t.Errorf("the list has %d elements", n)
	}
}
