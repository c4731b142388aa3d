package db_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// command is a call of a Tx with a key and a name, which it tells all results of.
type command struct {
	name string
	kind db.Kind // None if it is for keys of all kinds
	run  func(tx *db.Tx, key, name []byte) string
}

func say(results ...any) string { return fmt.Sprintln(results...) }

// text returns all elements of a collection.
func text(tx *db.Tx, kind db.Kind, key []byte) string {
	var all string
	var err error
	switch kind {
	case db.String:
		return say(tx.Get(key))
	case db.List:
		err = tx.Range(key, 0, -1, func(v db.Value) bool { all += say(v); return true })
	case db.Stream:
		var s *db.Entries
		if s, err = tx.Entries(key, false); s != nil {
			s.Each(db.StreamID{}, db.MaxStreamID(), false, func(id db.StreamID, f [][]byte) bool { all += say(id, f); return true })
		}
	default:
		err = tx.Each(kind, key, db.Bound{}, db.Bound{}, false, func(name []byte, v db.Value) bool { all += say(name, v); return true })
	}
	return say(all, err)
}

// contents returns all keys with what they hold.
func contents(tx *db.Tx) (all string) {
	for kind := db.String; kind <= db.Stream; kind++ {
		var names []string
		tx.Names(kind, db.Bound{}, db.Bound{}, false, func(name []byte, _ db.Kind) bool { names = append(names, string(name)); return true })
		for _, name := range names {
			all += say(kind, name, text(tx, kind, b(name)), say(tx.Expires(kind, b(name))))
		}
	}
	return all
}

const farAway = 1 << 50 // an expiry

var commands = []command{
	{"Set", db.String, func(tx *db.Tx, k, n []byte) string { tx.Set(k, db.Raw(n), false); return "" }},
	{"Get", db.String, func(tx *db.Tx, k, _ []byte) string { return say(tx.Get(k)) }},
	{"Patch", db.String, func(tx *db.Tx, k, n []byte) string { return say(tx.Patch(k, 1, n, "setrange")) }},
	{"Strlen", db.String, func(tx *db.Tx, k, _ []byte) string { return say(tx.Strlen(k)) }},
	{"Push", db.List, func(tx *db.Tx, k, n []byte) string { return say(tx.Push(k, true, db.Raw(n))) }},
	{"Pop", db.List, func(tx *db.Tx, k, _ []byte) string { return say(tx.Pop(k, false)) }},
	{"Index", db.List, func(tx *db.Tx, k, _ []byte) string { return say(tx.Index(k, 0)) }},
	{"Remove", db.List, func(tx *db.Tx, k, n []byte) string { return say(tx.Remove(k, 0, n)) }},
	{"HSet", db.Hash, func(tx *db.Tx, k, n []byte) string { return say(tx.HSet(k, n, raw("5"))) }},
	{"HIncrBy", db.Hash, func(tx *db.Tx, k, n []byte) string { return say(tx.HIncrBy(k, n, 1)) }},
	{"HGet", db.Hash, func(tx *db.Tx, k, n []byte) string { return say(tx.HGet(k, n)) }},
	{"HLook", db.Hash, func(tx *db.Tx, k, n []byte) string { return say(tx.HLook(k, n)) }},
	{"HDel", db.Hash, func(tx *db.Tx, k, n []byte) string { return say(tx.HDel(k, n)) }},
	{"Len", db.Hash, func(tx *db.Tx, k, _ []byte) string { return say(tx.Len(db.Hash, k)) }},
	{"Each", db.Hash, func(tx *db.Tx, k, _ []byte) string { return text(tx, db.Hash, k) }},
	{"SAdd", db.Set, func(tx *db.Tx, k, n []byte) string { return say(tx.SAdd(k, n)) }},
	{"SRem", db.Set, func(tx *db.Tx, k, n []byte) string { return say(tx.SRem(k, n)) }},
	{"SHas", db.Set, func(tx *db.Tx, k, n []byte) string { return say(tx.SHas(k, n)) }},
	{"Random", db.Set, func(tx *db.Tx, k, _ []byte) string { return say(tx.Random(db.Set, k, 9, rand.New(rand.NewPCG(1, 1)))) }},
	{"ZPut", db.ZSet, func(tx *db.Tx, k, n []byte) string { return say(tx.ZPut(k, n, 7, 0)) }},
	{"ZPut old", db.ZSet, func(tx *db.Tx, k, n []byte) string { return say(tx.ZPut(k, n, 9, db.ZOld)) }},
	{"ZRem", db.ZSet, func(tx *db.Tx, k, n []byte) string { return say(tx.ZRem(k, n)) }},
	{"ZScore", db.ZSet, func(tx *db.Tx, k, n []byte) string { return say(tx.ZScore(k, n)) }},
	{"ZRank", db.ZSet, func(tx *db.Tx, k, n []byte) string { return say(tx.ZRank(k, n, false)) }},
	{"ZCount", db.ZSet, func(tx *db.Tx, k, _ []byte) string { return say(tx.ZCount(k, 0, 8)) }},
	{"Add", db.Stream, func(tx *db.Tx, k, n []byte) string {
		s, err := tx.Entries(k, true)
		if err == nil {
			s.Add(s.State().Last.Next(), [][]byte{n, n})
		}
		return say(err)
	}},
	{"Entries", db.Stream, func(tx *db.Tx, k, _ []byte) string { return text(tx, db.Stream, k) }},
	{"Exists", db.None, func(tx *db.Tx, k, _ []byte) string { return say(tx.Exists(db.None, k)) }},
	{"Del", db.None, func(tx *db.Tx, k, _ []byte) string { return say(tx.Del(db.None, k)) }},
	{"Expire", db.None, func(tx *db.Tx, k, _ []byte) string { return say(tx.Expire(db.None, k, farAway)) }},
	{"Expires", db.None, func(tx *db.Tx, k, _ []byte) string { return say(tx.Expires(db.None, k)) }},
	{"Rename", db.None, func(tx *db.Tx, k, n []byte) string { return say(tx.Rename(db.None, k, n)) }},
	{"Keys", db.None, func(tx *db.Tx, _, _ []byte) string { return say(tx.Keys(db.None)) }},
}

// step is a command with its arguments. One that fails is taken back after it was done.
type step struct {
	command
	key, element string
	fails        bool
}

var errTakenBack = errors.New("taken back")

// on runs the step by Update or Run, and returns what it said the first time.
func (s step) on(t *testing.T, run func(func(*db.Tx) error) error) string {
	t.Helper()
	var said []string
	err := run(func(tx *db.Tx) error {
		if said = append(said, s.run(tx, b(s.key), b(s.element))); s.fails {
			return errTakenBack
		}
		return nil
	})
	if err != nil && err != errTakenBack {
		t.Fatal(err)
	}
	return said[0]
}

// drawStep returns a step with few names, mostly on one key of one kind, so that steps meet.
func drawStep(rng *rand.Rand, kind db.Kind) step {
	for {
		c := commands[rng.IntN(len(commands))]
		if c.kind == kind || c.kind == db.None && rng.IntN(3) == 0 || rng.IntN(20) == 0 {
			return step{c, []string{"a", "a", "a", "b"}[rng.IntN(4)], []string{"a", "b"}[rng.IntN(2)], rng.IntN(12) == 0}
		}
	}
}

// A transaction that commits has seen and done what its calls see and do one after the other
// at the moment of the commit, on a twin of the database.
func TestSerializable(t *testing.T) {
	tiertest.Standard(t)
	seed := tiertest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	for _, split := range []bool{false, true} {
		d, twin := openOn(t, vfs.NewMem(), db.Options{Split: split}), openOn(t, vfs.NewMem(), db.Options{Split: split})
		const rounds = 2500
		commits := 0
		for range rounds {
			if serialRound(t, rng, d, twin) {
				commits++
			}
		}
		if commits < rounds/2 {
			t.Errorf("only %d of %d transactions were committed", commits, rounds)
		}
	}
}

// serialRound has others change something around a transaction, and reports whether that committed.
func serialRound(t *testing.T, rng *rand.Rand, d, twin *db.DB) bool {
	kind := []db.Kind{db.String, db.List, db.Stream, db.Hash, db.Hash, db.Hash, db.Set, db.Set, db.ZSet, db.ZSet}[rng.IntN(10)]
	inTurn := func(d *db.DB) func(func(*db.Tx) error) error {
		return func(fn func(*db.Tx) error) error {
			tx := d.Enter()
			defer tx.Leave()
			return tx.Whole(func() error { return fn(tx) })
		}
	}
	var story strings.Builder
	others := func(steps ...step) {
		for _, s := range steps {
			s.on(t, inTurn(twin))
			fmt.Fprintf(&story, "other: %s %s %s, fails %v: %s", s.name, s.key, s.element, s.fails, s.on(t, inTurn(d)))
		}
	}
	del := command{"Del", db.None, func(tx *db.Tx, k, n []byte) string { return say(tx.Del(db.None, k), tx.Del(db.None, n)) }}
	others(step{command: del, key: "a", element: "b"})
	for range rng.IntN(6) {
		others(drawStep(rng, kind))
	}
	txn, err := d.Begin(ctx, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	story.WriteString("begin\n")
	var steps []step
	for range 1 + rng.IntN(4) {
		steps = append(steps, drawStep(rng, kind))
	}
	steps = append(steps, step{command: commands[0], key: "mine", element: "x"}) // who only reads does so at Begin
	var said []string
	for _, s := range steps {
		said = append(said, s.on(t, txn.Run))
		fmt.Fprintf(&story, "mine: %s %s %s, fails %v: %s", s.name, s.key, s.element, s.fails, said[len(said)-1])
	}
	for range rng.IntN(4) {
		others(drawStep(rng, kind))
	}
	if err := txn.Commit(ctx); errors.Is(err, atoll.ErrConflict) {
		return false
	} else if err != nil {
		t.Fatal(err)
	}
	for i, s := range steps {
		if want := s.on(t, inTurn(twin)); said[i] != want {
			t.Fatalf("committed, but call %d says at that moment %s%s", i+1, want, &story)
		}
	}
	all := step{command: command{run: func(tx *db.Tx, _, _ []byte) string { return text(tx, kind, b("a")) + say(tx.Keys(db.None)) }}}
	if have, want := all.on(t, inTurn(d)), all.on(t, inTurn(twin)); have != want {
		t.Fatalf("the commit has left %s, want %s%s", have, want, &story)
	}
	return true
}

// begin starts a transaction that has run functions.
func begin(t *testing.T, d *db.DB, fns ...func(*db.Tx) error) *db.Txn {
	t.Helper()
	txn, err := d.Begin(ctx, time.Hour)
	for _, fn := range fns {
		if err == nil {
			err = txn.Run(fn)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return txn
}

func hincr(key, field string) func(*db.Tx) error {
	return func(tx *db.Tx) error { _, err := tx.HIncrBy(b(key), b(field), 1); return err }
}

// To miss a field of a hash that is not there is to read that field, and no other.
func TestMissedElements(t *testing.T) {
	d := openOn(t, vfs.NewMem(), db.Options{})
	miss := func(tx *db.Tx) error { _, err := tx.HGet(b("h"), b("a")); return err }
	reads, apart := begin(t, d, miss, hincr("h", "b")), begin(t, d, hincr("h", "c"))
	update(t, d, hincr("h", "a"))
	if err := reads.Commit(ctx); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("commit after the missed field came: %v", err)
	}
	if err := apart.Commit(ctx); err != nil {
		t.Errorf("commit of another field: %v", err)
	}
}

// What keys there are also changes with the time.
func TestScansAndExpiry(t *testing.T) {
	for _, persist := range []bool{false, true} {
		var now atomic.Int64
		d := openOn(t, vfs.NewMem(), db.Options{Clock: now.Load})
		update(t, d, hincr("h", "a"))
		update(t, d, func(tx *db.Tx) error {
			tx.Set(b("k"), raw("v"), false)
			tx.Expire(db.None, b("k"), farAway)
			return nil
		})
		txn := begin(t, d, hincr("h", "a"))
		if persist { // it misses a key that is there
			update(t, d, func(tx *db.Tx) error { tx.Expire(db.None, b("k"), 0); return nil })
			now.Store(farAway)
		}
		err := txn.Run(func(tx *db.Tx) error {
			tx.Names(db.None, db.Bound{}, db.Bound{}, false, func([]byte, db.Kind) bool { return true })
			return nil
		})
		now.Store(farAway) // or has seen one that is gone
		if err = errors.Join(err, txn.Commit(ctx)); !errors.Is(err, atoll.ErrConflict) {
			t.Errorf("persist %v: %v", persist, err)
		}
	}
}
