package db_test

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The census agrees with a look at every key, whatever happens before, during and after the count.
func TestCensus(t *testing.T) {
	const names = 1500
	rng, fs := rand.New(rand.NewPCG(1, 2)), vfs.NewMem()
	var now atomic.Int64
	name := func() []byte { return fmt.Append(nil, rng.IntN(names)) }
	change := func(tx *db.Tx) {
		switch key := name(); rng.IntN(6) {
		case 0:
			tx.Del(db.None, key)
		case 1:
			_ = tx.Rename(db.None, key, name()) // The key may be missing.
		case 2:
			tx.Expire(db.None, key, []int64{0, math.MaxInt64}[rng.IntN(2)])
		default:
			tx.Set(key, db.Raw(key), false)
			tx.Expire(db.None, key, now.Load()+1+rng.Int64N(1000))
		}
	}
	check := func(tx *db.Tx) {
		t.Helper()
		want, sum := db.Census{Counted: true}, new(big.Int)
		for i := range names {
			at, ok := tx.Expires(db.None, fmt.Append(nil, i))
			if ok {
				want.Keys++
			}
			if at != 0 {
				want.Expiring++
				sum.Add(sum, big.NewInt(at-tx.Now()))
			}
		}
		want.MeanTTL = sum.Div(sum, big.NewInt(max(want.Expiring, 1))).Int64()
		if have := tx.Census(); have != want {
			t.Errorf("the census is %+v, want %+v", have, want)
		}
	}
	for round := range 6 {
		d := openOn(t, fs, db.Options{Clock: now.Load})
		changes := func(n int, result error) {
			err := d.Update(ctx, func(tx *db.Tx) error {
				for range n {
					change(tx)
				}
				return result
			})
			if !errors.Is(err, result) {
				t.Fatal(err)
			}
		}
		changes(4000, nil)
		counted := d.CountExpiring()
		changes(100, nil)
		changes(100, errors.New("taken back"))
		<-counted
		now.Add(100)
		err := d.Update(ctx, func(tx *db.Tx) (err error) {
			if check(tx); round%2 == 1 {
				_, err = tx.Clear()
			}
			for range 50 {
				change(tx)
			}
			check(tx)
			return err
		})
		if err = errors.Join(err, d.View(ctx, func(tx *db.Tx) error { check(tx); return nil })); err != nil {
			t.Fatal(err)
		}
		if first, second := d.TakeExpired(), d.TakeExpired(); first == 0 || second != 0 {
			t.Errorf("%d keys have expired, and then %d", first, second)
		}
		if err := d.Close(ctx); err != nil {
			t.Fatal(err)
		}
	}
}
