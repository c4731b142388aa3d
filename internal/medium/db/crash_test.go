package db_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// calls returns a function for each "command key name".
func calls(list ...string) (fns []func(*db.Tx) error) {
	for _, words := range list {
		w := strings.Fields(words)
		c := commands[slices.IndexFunc(commands, func(c command) bool { return c.name == w[0] })]
		fns = append(fns, func(tx *db.Tx) error { c.run(tx, b(w[1]), b(w[2])); return nil })
	}
	return fns
}

// together is a unit of Update.
func together(fns ...func(*db.Tx) error) func(*db.DB) error {
	return func(d *db.DB) error {
		return d.Update(ctx, func(tx *db.Tx) (err error) {
			for i := 0; i < len(fns) && err == nil; i++ {
				err = fns[i](tx)
			}
			return err
		})
	}
}

// transaction is a unit that is committed under an id, or without one rolled back.
func transaction(id string, fns ...func(*db.Tx) error) func(*db.DB) error {
	return func(d *db.DB) error {
		txn, err := d.Begin(ctx, time.Hour)
		if err != nil {
			return err
		}
		defer txn.Rollback()
		for i := 0; i < len(fns) && err == nil; i++ {
			err = txn.Run(fns[i])
		}
		if err != nil || id == "" {
			return err
		}
		if err := txn.Run(func(tx *db.Tx) error { tx.Note(b(id)); return nil }); err != nil {
			return err
		}
		return txn.Commit(ctx)
	}
}

// story has all kinds, transactions, a batch of many blocks, and the end of all keys by ranges.
var story = []func(*db.DB) error{
	together(calls("Set s a", "Push l a", "HSet h a", "SAdd m a", "ZPut z a", "Add x a")...),
	transaction("one", calls("Patch s b", "Push l b", "HIncrBy h a", "SAdd m b", "ZPut z b", "Add x b")...),
	transaction("", calls("Del s -", "Del l -")...),
	together(calls("Pop l -", "Expire h -", "Rename z y", "Set long "+strings.Repeat("x", 70<<10))...),
	transaction("two", calls("Del long -", "SRem m a", "ZRem y a", "Del h -", "HSet h b")...),
	together(func(tx *db.Tx) error {
		for i := range 1001 {
			tx.Set(fmt.Append(nil, i), raw(""), false)
		}
		return nil
	}),
	func(d *db.DB) error { _, err := d.Clear(ctx); return err },
	transaction("three", calls("Push l c", "HSet h c")...),
}

// state returns what a database holds, and which transactions it knows to be committed.
func state(t *testing.T, d *db.DB) (all string) {
	t.Helper()
	err := d.Update(ctx, func(tx *db.Tx) error {
		all = contents(tx) + say(tx.Noted(b("one")), tx.Noted(b("two")), tx.Noted(b("three")))
		return errTakenBack // to ask is to forbid
	})
	if err != errTakenBack {
		t.Fatal(err)
	}
	return all
}

// The power of everything is cut before and after every sync of every disk that a story causes.
// The next owner finds all units that were acknowledged, and the one under way wholly or not at all.
func TestCrashAtEverySync(t *testing.T) {
	tiertest.Standard(t)
	twin := openOn(t, vfs.NewMem(), db.Options{})
	states := []string{state(t, twin)}
	for _, unit := range story {
		if err := unit(twin); err != nil {
			t.Fatal(err)
		}
		states = append(states, state(t, twin))
	}
	seed := tiertest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	at := int64(1)
	for ; ; at++ {
		found, acked, begun := crashAt(t, rng, at)
		if !slices.Contains(states[acked:begun+1], found) {
			t.Fatalf("cut at %d, after %d units: found\n%.2000s\nwant\n%.2000s", at, acked, found, states[acked])
		}
		if acked == len(story) {
			break
		}
	}
	if t.Logf("%d cuts", at); at < int64(len(story)) {
		t.Errorf("only %d cuts", at)
	}
}

// crashAt tells the story until a point of a sync, or its end, and returns what is found afterwards
// and how many units were acknowledged and begun.
func crashAt(t *testing.T, rng *rand.Rand, at int64) (found string, acked, begun int) {
	c := mediumtest.NewCluster(t, 3)
	defer c.Close()
	id := c.Owner("maker").Create("db", 256).ID
	_, vol, d := own(t, c, "first", id)
	var done, points atomic.Int64
	dead := make(chan []*hosttest.Disk, 1)
	cut := sync.OnceFunc(func() {
		acked = int(done.Load())
		disks := c.Blackout(rng, []hosttest.CrashMode{hosttest.LoseUnsynced, hosttest.KeepAll, hosttest.Random}[rng.IntN(3)])
		begun = min(int(done.Load())+1, len(story))
		dead <- disks
	})
	for _, node := range c.IDs() {
		c.Disk(node).OnSync(func(hosttest.SyncPoint) {
			if points.Add(1) >= at {
				cut() // the other disks wait for it
			}
		})
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cut()
		for _, unit := range story {
			if err := unit(d); err != nil {
				if points.Load() < at {
					t.Error(err)
				}
				return
			}
			done.Add(1)
		}
	})
	disks := <-dead
	vol.Abort() // first, or it checkpoints for the write that the database gives up
	d.Abort()
	wg.Wait()
	c.StartAll(disks)
	c.Memory.Expire("")
	c.NewSession()
	_, _, d = own(t, c, "next", id)
	if err := d.Check(ctx); err != nil || t.Failed() {
		t.Fatalf("cut at %d: check says %v", at, err)
	}
	return state(t, d), acked, begun
}
