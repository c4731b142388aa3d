package db_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// call is what a client did with a key of a kind; result is nil if nobody knows.
type call struct {
	kind db.Kind
	add  bool // else take
	arg  string
	txn  bool // in a transaction
}

// models says what one key of each kind does, as a text: a number, or elements.
var models = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byKind := make([][]porcupine.Operation, db.ZSet+1)
		for _, op := range all {
			k := op.Input.(call).kind
			byKind[k] = append(byKind[k], op)
		}
		return byKind[1:]
	},
	Init: func() any { return "" },
	Step: func(state, in, out any) (bool, any) {
		s, c := state.(string), in.(call)
		want, next := "", s
		switch c.kind {
		case db.String, db.Hash, db.ZSet: // counters
			n := 0
			fmt.Sscan(s, &n)
			if c.add {
				n++
				next = fmt.Sprint(n)
			}
			want = fmt.Sprint(n)
		case db.List: // a queue
			if c.add {
				next = s + c.arg + ","
				want = fmt.Sprint(strings.Count(next, ","))
			} else if head, rest, ok := strings.Cut(s, ","); ok {
				want, next = head, rest
			}
		case db.Set:
			want = fmt.Sprint(strings.Contains(s, c.arg) != c.add)
			if next = strings.ReplaceAll(s, c.arg, ""); c.add {
				next += c.arg
			}
		}
		return out == nil || out == want, next
	},
}

// do runs a call and returns its result as the model has it.
func (c call) do(d *db.DB) (out string, err error) {
	if !c.txn {
		err = d.Update(ctx, func(tx *db.Tx) (err error) { out, err = c.on(tx); return err })
		return out, err
	}
	for err = atoll.ErrConflict; errors.Is(err, atoll.ErrConflict); {
		var txn *db.Txn
		if txn, err = d.Begin(ctx, time.Hour); err != nil {
			break
		}
		var said []string // the client hears the first, that of the snapshot
		err = txn.Run(func(tx *db.Tx) error {
			out, err := c.on(tx)
			said = append(said, out)
			return err
		})
		if err == nil {
			out, err = said[0], txn.Commit(ctx)
		}
		txn.Rollback()
	}
	return out, err
}

func (c call) on(tx *db.Tx) (string, error) {
	key, el := b(c.kind.String()), b("n")
	delta := int64(0)
	if c.add {
		delta = 1
	}
	switch c.kind {
	case db.String:
		n, err := tx.IncrBy(key, delta)
		return fmt.Sprint(n), err
	case db.Hash:
		n, err := tx.HIncrBy(key, el, delta)
		return fmt.Sprint(n), err
	case db.ZSet:
		r, err := tx.ZPut(key, el, db.FloatScore(float64(delta)), db.ZIncr)
		return fmt.Sprint(r.Score.Float()), err
	case db.List:
		if c.add {
			n, err := tx.Push(key, false, raw(c.arg))
			return fmt.Sprint(n), err
		}
		v, err := tx.Pop(key, true)
		return string(v.Text()), err
	}
	do := tx.SRem
	if c.add {
		do = tx.SAdd
	}
	yes, err := do(key, b(c.arg))
	return fmt.Sprint(yes), err
}

// All clients see one order of things, also across power cuts: what was answered
// before one is there after it, what was not may be.
func TestLinearizable(t *testing.T) {
	seed := tiertest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	var mu sync.Mutex
	var history []porcupine.Operation
	begun := time.Now()
	fs := vfs.NewCrashableMem()
	for life := range 4 {
		d, err := db.OpenFS(fs, db.Options{Memory: db.NewMemory(1 << 20)})
		if err != nil {
			t.Fatal(err)
		}
		var cut atomic.Int64 // when the power went
		cut.Store(math.MaxInt64)
		var wg sync.WaitGroup
		for client := range 4 {
			rng := rand.New(rand.NewPCG(seed, uint64(life*10+client+1)))
			wg.Go(func() {
				for i := range 60 {
					c := call{db.Kind(1 + rng.IntN(5)), rng.IntN(2) == 0, fmt.Sprintf("<%d>", rng.IntN(3)), rng.IntN(2) == 0}
					if c.kind == db.List {
						c.arg = fmt.Sprintf("%d.%d.%d", life, client, i)
					}
					op := porcupine.Operation{ClientId: life*4 + client, Input: c, Call: int64(time.Since(begun))}
					if op.Call >= cut.Load() {
						return
					}
					out, err := c.do(d)
					if op.Return, op.Output = int64(time.Since(begun)), out; op.Return >= cut.Load() || err != nil {
						op.Return, op.Output = math.MaxInt64, nil // the answer did not arrive
					}
					mu.Lock()
					history = append(history, op)
					mu.Unlock()
				}
			})
		}
		time.Sleep(time.Duration(rng.IntN(3000)) * time.Microsecond)
		cut.Store(int64(time.Since(begun)))
		next := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
		wg.Wait()
		if err := d.Close(ctx); err != nil {
			t.Fatal(err)
		}
		fs = next
	}
	if res := porcupine.CheckOperationsTimeout(models, history, 20*time.Second); res != porcupine.Ok {
		t.Errorf("%d operations are not linearizable: %v", len(history), res)
	}
	openOn(t, fs, db.Options{}) // and what is left is consistent
}
