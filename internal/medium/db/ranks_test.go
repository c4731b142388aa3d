package db_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Ranks of a large sorted set are right after all kinds of changes.
func TestRanks(t *testing.T) {
	tiertest.Standard(t)
	d := openOn(t, vfs.NewMem(), db.Options{})
	seed := tiertest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	type member struct {
		score float64
		name  string
	}
	scores := map[string]float64{}
	key := b("z")
	var sorted []member
	check := func(tx *db.Tx) {
		sorted = sorted[:0]
		for name, s := range scores {
			sorted = append(sorted, member{s, name})
		}
		slices.SortFunc(sorted, func(a, b member) int {
			if a.score != b.score {
				return int(a.score - b.score)
			}
			return bytes.Compare([]byte(a.name), []byte(b.name))
		})
		n := int64(len(sorted))
		for range 20 {
			i := rng.Int64N(n)
			m := sorted[i]
			rank, _, _ := tx.ZRank(key, b(m.name), false)
			back, _, _ := tx.ZRank(key, b(m.name), true)
			if rank != i || back != n-1-i {
				t.Fatalf("%v of %d has ranks %d and %d, want %d and %d", m, n, rank, back, i, n-1-i)
			}
			var have []string
			tx.ZRanks(key, i, i+2, false, func(m []byte, _ db.Score) bool { have = append(have, string(m)); return true })
			tx.ZRanks(key, n-1-i, n-1-i, true, func(m []byte, _ db.Score) bool { have = append(have, string(m)); return true })
			var want []string
			for _, m := range sorted[i:min(i+3, n)] {
				want = append(want, m.name)
			}
			if want = append(want, m.name); fmt.Sprint(have) != fmt.Sprint(want) {
				t.Fatalf("rank %d: %v, want %v", i, have, want)
			}
			low, high := float64(rng.IntN(1000)), float64(rng.IntN(1000))
			count := int64(0)
			for _, m := range sorted {
				if m.score >= low && m.score <= high {
					count++
				}
			}
			if have, _ := tx.ZCount(key, db.FloatScore(low), db.FloatScore(high)); have != count {
				t.Fatalf("%d from %v to %v, want %d", have, low, high, count)
			}
		}
	}
	for range 12 {
		update(t, d, func(tx *db.Tx) error {
			for range 2000 {
				name := fmt.Sprint(rng.IntN(8000))
				if rng.IntN(4) == 0 {
					tx.ZRem(key, b(name))
					delete(scores, name)
					continue
				}
				s := float64(rng.IntN(1000))
				tx.ZPut(key, b(name), db.FloatScore(s), 0)
				scores[name] = s
			}
			check(tx)
			return nil
		})
		update(t, d, func(tx *db.Tx) error { check(tx); return nil })
	}
}

// Elements of large sets are all equally likely.
func TestRandomIsFair(t *testing.T) {
	tiertest.Standard(t)
	d := openOn(t, vfs.NewMem(), db.Options{})
	rng := rand.New(rand.NewPCG(1, 2))
	const n, rounds = 3000, 3000
	counts := make(map[int]int)
	update(t, d, func(tx *db.Tx) error {
		for i := range n { // names far from evenly spread
			tx.SAdd(b("s"), fmt.Appendf(nil, "%d", i*i))
		}
		return nil
	})
	update(t, d, func(tx *db.Tx) error {
		for range rounds {
			names, _, _ := tx.Random(db.Set, b("s"), 2, rng)
			for _, name := range names {
				var sq int
				fmt.Sscan(string(name), &sq)
				counts[sq%10]++
			}
		}
		return nil
	})
	// The last digits of squares: 0 and 5 once in ten numbers, 1, 4, 6 and 9 twice.
	for digit, want := range map[int]float64{0: .1, 5: .1, 1: .2, 4: .2, 6: .2, 9: .2} {
		if have := float64(counts[digit]) / (2 * rounds); have < want*.75 || have > want*1.25 {
			t.Errorf("last digit %d: %.3f, want %.1f", digit, have, want)
		}
	}
}

// yieldCounter is a scheduler that counts how often a command yields.
type yieldCounter int

func (n *yieldCounter) Yield()                  { *n++ }
func (n *yieldCounter) Patience() time.Duration { return time.Hour }
func (n *yieldCounter) Offload(work func())     { work() }

// A read that is repeated on a snapshot does not walk to its first rank. Other reads there are right too.
func TestSnapshotInheritsRank(t *testing.T) {
	d := openOn(t, vfs.NewMem(), db.Options{})
	tx := d.Enter()
	for i := range 3000 {
		tx.ZPut(b("z"), b(fmt.Sprint(10000+i)), 1, 0)
	}
	tx.Leave()
	for back, want := range map[bool]string{false: "12000 12001 ", true: "10999 10998 "} {
		var have string
		from := func(start int64) func(*db.Tx) {
			return func(tx *db.Tx) {
				tx.ZRanks(b("z"), start, start, back, func(m []byte, _ db.Score) bool { have += string(m) + " "; return true })
			}
		}
		tx := d.Enter()
		tx.Reading(func() { from(2000)(tx) })
		s, err := tx.Snapshot()
		if tx.Leave(); err != nil {
			t.Fatal(err)
		}
		var same, other yieldCounter
		have = ""
		err = s.Use(t.Context(), func(context.Context, *db.Snapshot) error {
			return errors.Join(s.Read(&same, from(2000)), s.Read(&other, from(2001)))
		})
		if err != nil || have != want || same > 1 {
			t.Errorf("%q after %d yields, want %q: %v", have, same, want, err)
		}
	}
}
