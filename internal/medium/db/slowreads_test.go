package db

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// waitCounter is a scheduler that counts the reads from the disk for which it had to wait.
type waitCounter struct {
	offloaded   atomic.Bool
	waited, all atomic.Int64
}

const slowRead = 5 * time.Millisecond

func (*waitCounter) Yield()                  {}
func (*waitCounter) Patience() time.Duration { return slowRead }

func (w *waitCounter) Offload(work func()) {
	w.offloaded.Store(true)
	defer w.offloaded.Store(false)
	work()
}

const slowFields = 4000

func slowField(i int) []byte { return fmt.Appendf(nil, "%05d", i) }

// slowValue is of 1 KiB, or now and then too large to be read ahead.
func slowValue(i int) Value {
	if i%1500 == 700 {
		return Raw(bytes.Repeat(slowField(i), maxWalkAhead/4))
	}
	return Raw(bytes.Repeat(slowField(i), 200))
}

// onSlowDisk runs fn in a turn of a database whose hash lies in tables, from which each read takes 10 ms.
func onSlowDisk(t *testing.T, fn func(*testing.T, *Tx, *waitCounter)) {
	synctest.Test(t, func(t *testing.T) {
		var w waitCounter
		var slow atomic.Bool
		d := openLimited(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if slow.Load() && op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") {
				if w.all.Add(1); !w.offloaded.Load() {
					w.waited.Add(1)
				}
				time.Sleep(10 * time.Millisecond)
			}
			return nil
		})), Options{})
		mustUpdate(t, d, func(tx *Tx) (err error) {
			for i := 0; i < slowFields && err == nil; i++ {
				_, err = tx.HSet([]byte("hash"), slowField(i), slowValue(i))
			}
			return err
		})
		if err := d.index.Flush(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		tx := d.Enter()
		defer tx.Leave()
		clear(tx.recs)
		tx.shelf.clear()
		tx.SetScheduler(&w)
		slow.Store(true)
		defer slow.Store(false)
		fn(t, tx, &w)
		if all, waited := w.all.Load(), w.waited.Load(); all < 50 || waited > 12 {
			t.Errorf("the scheduler has waited for %d of %d reads", waited, all)
		}
	})
}

func TestSlowWalksAreOffloaded(t *testing.T) {
	for _, back := range []bool{false, true} {
		onSlowDisk(t, func(t *testing.T, tx *Tx, _ *waitCounter) {
			if _, err := tx.HSet([]byte("hash"), slowField(2000), slowValue(2000)); err != nil { // The walk merges this change.
				t.Fatal(err)
			}
			var want, have []string
			for i := range slowFields {
				want = append(want, string(slowField(i))+string(slowValue(i)))
			}
			err := tx.Each(Hash, []byte("hash"), Bound{}, Bound{}, back, func(name []byte, v Value) bool {
				have = append(have, string(name)+string(v))
				return true
			})
			if back {
				slices.Reverse(have)
			}
			if err != nil || !slices.Equal(have, want) {
				t.Errorf("backwards %t: %d fields, which differ: %v", back, len(have), err)
			}
		})
	}
}

func TestSlowLookupsAreOffloaded(t *testing.T) {
	onSlowDisk(t, func(t *testing.T, tx *Tx, _ *waitCounter) {
		for i := 0; i < slowFields; i += 50 {
			if v, err := tx.HGet([]byte("hash"), slowField(i)); err != nil || !bytes.Equal(v, slowValue(i)) {
				t.Errorf("field %d differs: %v", i, err)
			}
		}
	})
}

// sleeper is a scheduler whose pauses make every walk slow.
type sleeper struct{}

func (sleeper) Yield()                  { time.Sleep(2 * slowRead) }
func (sleeper) Patience() time.Duration { return slowRead }
func (sleeper) Offload(work func())     { work() }

// A walk over names skips gaps with the index's iterator, also after it has passed many keys that its unit has removed.
func TestSlowWalkOverRemovedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := openLimited(t, vfs.NewMem(), Options{})
		mustUpdate(t, d, func(tx *Tx) error {
			for i := range 1000 {
				tx.Set(slowField(i), slowValue(0), false)
			}
			return nil
		})
		synctest.Wait() // Virtual time would stand still if the sweeper waited for the turn, which is a mutex.
		var want, have []string
		mustUpdate(t, d, func(tx *Tx) error {
			for i := range 1000 {
				if i%2 == 0 {
					want = append(want, string(slowField(i)))
				} else {
					tx.Del(None, slowField(i))
				}
			}
			tx.SetScheduler(sleeper{})
			tx.Names(None, Bound{}, Bound{}, false, func(name []byte, _ Kind) bool {
				have = append(have, string(name))
				return len(have) <= len(want)
			})
			return nil
		})
		if !slices.Equal(have, want) {
			t.Errorf("the walk has found %v", have)
		}
	})
}

// While commits are slow, a caller that cannot wait gives the index no batch for a walk.
func TestWalksAvoidSlowDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay atomic.Int64
		d := openLimited(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSyncData {
				time.Sleep(time.Duration(delay.Load()))
			}
			return nil
		})), Options{})
		for _, took := range []time.Duration{2 * slowCommit, slowCommit / 2} {
			delay.Store(int64(took))
			mustUpdate(t, d, func(tx *Tx) error { tx.Set([]byte("a"), slowValue(0), false); return nil })
			synctest.Wait()
			tx, n := d.TryEnter(), 0
			tx.Set([]byte("b"), slowValue(0), false)
			tx.Unit()
			tx.Names(None, Bound{}, Bound{}, false, func([]byte, Kind) bool { n++; return true })
			if applied := len(tx.dirty) == 0; n != 2 || applied != (took < slowCommit) {
				t.Errorf("after a commit of %v, the walk has found %d keys; applied: %t", took, n, applied)
			}
			tx.Leave()
		}
	})
}

// The same holds while a commit does not end, although all earlier ones were quick.
func TestWalksAvoidHangingCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		resume := make(chan struct{})
		d := openLimited(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSyncData && hangs.Load() {
				<-resume
			}
			return nil
		})), Options{})
		set := func(tx *Tx) error { tx.Set([]byte("a"), slowValue(0), false); return nil }
		mustUpdate(t, d, set)
		synctest.Wait()
		hangs.Store(true)
		committed := make(chan error)
		go func() { committed <- d.Update(t.Context(), set) }()
		for _, wait := range []time.Duration{2 * slowCommit, stalledCommit} {
			time.Sleep(wait)
			tx, n := d.TryEnter(), 0
			tx.Set([]byte("b"), slowValue(0), false)
			tx.Unit()
			tx.Names(None, Bound{}, Bound{}, false, func([]byte, Kind) bool { n++; return true })
			if applied := len(tx.dirty) == 0; n != 2 || applied || tx.MayStall() != (wait == stalledCommit) {
				t.Errorf("after %v more, the walk has found %d keys; applied: %t, may stall: %t", wait, n, applied, tx.MayStall())
			}
			tx.Leave()
		}
		close(resume)
		if err := <-committed; err != nil {
			t.Fatal(err)
		}
	})
}
