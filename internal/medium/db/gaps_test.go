package db

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func openForGaps(t *testing.T) *Tx {
	d, err := OpenMemory(Options{})
	if err != nil {
		t.Fatal(err)
	}
	tx := d.Enter()
	t.Cleanup(func() { tx.Leave(); d.Abort() })
	return tx
}

// Members are added anywhere and removed at both ends, in units of which some are rolled back. Every range of ranks and
// of scores is that of a model.
func TestWalksBesideGaps(t *testing.T) {
	seed := tiertest.Seed(t)
	rng, tx, key := rand.New(rand.NewPCG(seed, 0)), openForGaps(t), []byte("z")
	member := func(s Score) []byte { return fmt.Append(nil, s) }
	model := map[Score]bool{}
	compare := func() {
		var got []Score
		collect := func(_ []byte, s Score) bool { got = append(got, s); return true }
		want, back := slices.Sorted(maps.Keys(model)), rng.IntN(2) == 0
		if back {
			slices.Reverse(want)
		}
		if rng.IntN(2) == 0 {
			low, high := Score(max(rng.IntN(200)-100, 0)), Score(rng.IntN(200))
			_ = tx.ZScores(key, low, high, back, collect)
			want = slices.DeleteFunc(want, func(s Score) bool { return s < low || s > high })
		} else {
			start := rng.IntN(len(want) + 1)
			stop := start + rng.IntN(30)
			_ = tx.ZRanks(key, int64(start), int64(stop), back, collect)
			want = want[start:min(stop+1, len(want))]
		}
		if !slices.Equal(got, want) {
			t.Fatalf("backwards %v: %v, want %v", back, got, want)
		}
	}
	change := func() {
		all := slices.Sorted(maps.Keys(model))
		if s := Score(rng.IntN(100)); len(all) < 2 || rng.IntN(9) < 5 {
			_, _ = tx.ZPut(key, member(s), s, 0)
			model[s] = true
			return
		}
		s := all[rng.IntN(2)*(len(all)-1)]
		_, _ = tx.ZRem(key, member(s))
		delete(model, s)
	}
	roundsWithGaps := 0
	for range 1000 {
		before := maps.Clone(model)
		err := tx.Whole(func() error {
			for range 3 {
				change()
				compare()
			}
			return []error{nil, nil, errors.ErrUnsupported}[rng.IntN(3)]
		})
		if err != nil {
			model = before
		}
		tx.Unit()
		compare()
		if len(tx.gaps.of) > 0 { // Gaps come and go, so the last round may have none.
			roundsWithGaps++
		}
	}
	if roundsWithGaps < 100 {
		t.Errorf("only %d of 1000 rounds had a gap", roundsWithGaps)
	}
}

// Looking at the end of a queue does not get slower with each member that has left there.
func TestQueueSkipsItsTombstones(t *testing.T) {
	const n = 200
	for _, back := range []bool{false, true} {
		tx, key := openForGaps(t), []byte("z")
		for i := range n {
			_, _ = tx.ZPut(key, fmt.Append(nil, i), Score(i), 0)
		}
		prefix := collection(nil, prefixScore, tx.find(0, key).row.id)
		for i := range n {
			tx.Unit()
			it := tx.walk(prefix, after(prefix), back)
			stats := it.p.Stats()
			it.next()
			first := slices.Clone(it.key[collectionPrefix+8:])
			it.close()
			if steps := stats.ForwardStepCount[pebble.InternalIterCall] + stats.ReverseStepCount[pebble.InternalIterCall]; steps > 2*minGapSteps {
				t.Fatalf("backwards %v: %d steps after %d members", back, steps, i)
			}
			_, _ = tx.ZRem(key, first)
		}
	}
}

// Keys come and go anywhere, in units of which some are rolled back. Every range of names is that of a model.
func TestNamesBesideGaps(t *testing.T) {
	rng, tx, model := rand.New(rand.NewPCG(tiertest.Seed(t), 0)), openForGaps(t), map[string]bool{}
	name := func() []byte { return append(fmt.Append(nil, rng.IntN(60)), make([]byte, rng.IntN(3))...) } // Some are adjacent.
	compare := func() {
		var got []string
		low, high := name(), name()
		tx.Names(None, Bound{Name: low}, Bound{Name: high}, false, func(name []byte, _ Kind) bool { got = append(got, string(name)); return true })
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(s string) bool { return s < string(low) || s > string(high) })
		if !slices.Equal(got, want) {
			t.Fatalf("%q, want %q", got, want)
		}
	}
	maxSeen := 0
	for range 1000 {
		before := maps.Clone(model)
		err := tx.Whole(func() error {
			for range 3 {
				if key := name(); rng.IntN(2) == 0 {
					tx.Set(key, Raw(nil), false)
					model[string(key)] = true
				} else {
					tx.Del(None, key)
					delete(model, string(key))
				}
				compare()
			}
			return []error{nil, nil, errors.ErrUnsupported}[rng.IntN(3)]
		})
		if err != nil {
			model = before
		}
		tx.Unit()
		compare()
		maxSeen = max(maxSeen, tx.gaps.count)
	}
	if maxSeen < 20 {
		t.Errorf("there were only %d gaps", maxSeen)
	}
}
