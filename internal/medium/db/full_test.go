package db_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// scarce is a volume whose space can be made to run out.
type scarce struct {
	*fstest.Scarce
	t   *testing.T
	vol *volume.Volume
}

// onScarce runs fn in a bubble. No write may wait for space there: that stops the clock
// as soon as the sweeper waits for the turn.
func onScarce(t *testing.T, fn func(s scarce)) {
	synctest.Test(t, func(t *testing.T) { withScarce(t, fn) })
}

func withScarce(t *testing.T, fn func(s scarce)) {
	c := mediumtest.NewCluster(t, 3)
	defer c.Close()
	o := c.Owner("a")
	s := scarce{Scarce: &fstest.Scarce{Store: volume.OnMedium(o.Open(o.Create("db", 1024).ID))}, t: t}
	var err error
	if s.vol, err = volume.Open(ctx, s.Scarce, volume.Options{}); err != nil {
		t.Fatal(err)
	}
	defer s.vol.Abort()
	fn(s)
}

func (s scarce) open() *db.DB {
	s.t.Helper()
	memory := db.NewMemory(1 << 20)
	defer memory.Close()
	d, err := db.Open(ctx, s.vol, db.Options{Memory: memory})
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

func view(d *db.DB, fn func(*db.Tx) string) (all string, err error) {
	err = d.View(ctx, func(tx *db.Tx) error { all = fn(tx); return nil })
	return all, err
}

// randomUnits returns units of random commands, with values long enough to cause flushes.
func randomUnits(rng *rand.Rand) (units []func(*db.DB) error) {
	for range 12 {
		fns := []func(*db.Tx) error{func(tx *db.Tx) error { tx.Set(b("ballast"), db.Raw(make([]byte, 40<<10)), false); return nil }}
		for range 8 {
			c, key, name := commands[rng.IntN(len(commands))], fmt.Append(nil, "k", rng.IntN(6)), fmt.Append(nil, "k", rng.IntN(6))
			fns = append(fns, func(tx *db.Tx) error { c.run(tx, key, name); return nil })
		}
		units = append(units, together(fns...))
	}
	return units
}

// Space runs out at each write in turn, of the story and of random commands. ErrNoSpace means
// that nothing was done; what is shown lasts; without any space the database opens with what a
// twin in memory has after the acknowledged units; and with space the rest can be done.
func TestNoSpaceAtEveryWrite(t *testing.T) {
	tiertest.Extended(t)
	const workers = 20 // The volume retries a refused write for two seconds.
	seed := tiertest.Seed(t)
	for _, units := range [][]func(*db.DB) error{story, randomUnits(rand.New(rand.NewPCG(seed, 0)))} {
		twin := openOn(t, vfs.NewMem(), db.Options{})
		states := []string{""}
		for _, unit := range units {
			err := unit(twin)
			state, verr := view(twin, contents)
			if err != nil || verr != nil {
				t.Fatal(err, verr)
			}
			states = append(states, state)
		}
		var next atomic.Int64
		var wg sync.WaitGroup
		for range workers {
			wg.Go(func() {
				for exhausted := true; exhausted; {
					at := int(next.Add(1)) - 1
					exhausted = false
					t.Run(fmt.Sprint(at), func(t *testing.T) {
						withScarce(t, func(s scarce) { exhausted = s.failAt(at, units, states) })
					})
				}
			})
		}
		wg.Wait()
		if n := int(next.Load()) - workers; n < len(units) {
			t.Errorf("only %d writes", n)
		}
	}
}

// failAt runs units until a write fails, and reports whether one did.
func (s scarce) failAt(at int, units []func(*db.DB) error, states []string) bool {
	t := s.t
	s.FailAfter(at)
	d := s.open()
	acked := 0
	var err error
	for ; acked < len(units); acked++ {
		if err = units[acked](d); err != nil {
			break
		}
	}
	allowed := states[acked : acked+1]
	if err != nil && !errors.Is(err, atoll.ErrNoSpace) {
		allowed = states[acked : acked+2]
	}
	if shown, err := view(d, contents); err == nil {
		allowed = slices.DeleteFunc(slices.Clone(allowed), func(state string) bool { return state != shown })
	}
	_ = d.Close(ctx)
	exhausted := s.Exhausted()

	s.FailAfter(0)
	d = s.open()
	defer d.Abort()
	found, verr := view(d, contents)
	if verr = errors.Join(verr, d.Check(ctx)); verr != nil || !slices.Contains(allowed, found) {
		t.Fatalf("write %d, after %d units and %v: %v, found\n%.2000s\nwant\n%.2000s", at, acked, err, verr, found, states[acked])
	}
	s.Refill()
	_ = d.Prepare() // An attempt of the sweeper may have begun without space.
	if found != states[acked] {
		acked++
	}
	for _, unit := range units[acked:] {
		if err := unit(d); err != nil {
			t.Fatalf("write %d: %v", at, err)
		}
	}
	if found, err := view(d, contents); err != nil || found != states[len(units)] {
		t.Fatalf("write %d: at the end %v, found\n%.2000s", at, err, found)
	}
	return exhausted
}

// Each read of each command fails in turn, in a turn and in a transaction. The command then
// gives an error or the right answer: it does not panic, hang or find nothing.
func TestEveryReadFails(t *testing.T) {
	tiertest.Standard(t)
	mem := vfs.NewCrashableMem()
	d := openOn(t, mem, db.Options{})
	err := d.Update(ctx, func(tx *db.Tx) error {
		for _, c := range commands {
			if slices.Contains([]string{"Set", "Push", "HSet", "SAdd", "ZPut", "Add"}, c.name) {
				for i := range 20 {
					c.run(tx, b(c.kind.String()), fmt.Appendf(nil, "%0500d", i))
				}
			}
		}
		tx.Set(b("ballast"), db.Raw(make([]byte, 1<<20)), false) // This makes Close write tables.
		return nil
	})
	if err = errors.Join(err, d.Close(ctx)); err != nil {
		t.Fatal(err)
	}
	failed := 0
	for i, c := range commands {
		key, name := b(max(c.kind, db.List).String()), fmt.Appendf(nil, "%0500d", 17)
		if c.kind == db.String {
			key = b(c.kind.String())
		}
		run := func(tx *db.Tx) string { return c.run(tx, key, name) }
		want, _, err := readFails(t, mem, 0, i%2 == 0, run)
		if err != nil {
			t.Fatal(err)
		}
		for at, hit := int64(1), true; hit; at++ {
			var got string
			if got, hit, err = readFails(t, mem, at, i%2 == 0, run); err != nil {
				failed++
			} else if got != want {
				t.Fatalf("%s, read %d: %.200s, want %.200s", c.name, at, got, want)
			}
		}
	}
	if failed < len(commands) {
		t.Errorf("only %d commands failed", failed)
	}
}

// readFails runs fn on a copy of a database whose reads fail from the at-th on; 0 is never.
func readFails(t *testing.T, mem *vfs.MemFS, at int64, inTxn bool, fn func(*db.Tx) string) (result string, hit bool, err error) {
	synctest.Test(t, func(t *testing.T) {
		var left atomic.Int64
		fs := errorfs.Wrap(mem.CrashClone(vfs.CrashCloneCfg{}), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && left.Load() != 0 && (left.Load() < 0 || left.CompareAndSwap(1, -1) || left.Add(-1) < 0) {
				return errorfs.ErrInjected
			}
			return nil
		}))
		d, oerr := db.OpenFS(fs, db.Options{})
		if oerr != nil {
			t.Fatal(oerr)
		}
		defer d.Abort()
		synctest.Wait()
		run := d.Update
		if txn, _ := d.Begin(ctx, time.Hour); inTxn {
			run = func(_ context.Context, fn func(*db.Tx) error) error { return txn.Run(fn) }
		}
		left.Store(at)
		err = run(ctx, func(tx *db.Tx) error { result = fn(tx); return nil })
		hit = left.Load() < 0
	})
	return result, hit, err
}

// A database of one small value stays small, however often it is opened and written.
func TestSmallDatabase(t *testing.T) {
	onScarce(t, func(s scarce) {
		for round := range 12 {
			d := s.open()
			err := d.Update(ctx, func(tx *db.Tx) error { tx.Set(b("k"), db.Raw(make([]byte, 4096)), false); return nil })
			time.Sleep(time.Second)
			if err = errors.Join(err, d.Close(ctx)); err != nil {
				s.t.Fatal(err)
			}
			if n := s.mapped(); n > 128<<10 || round == 0 && n > 32<<10 {
				s.t.Errorf("%d bytes after round %d", n, round)
			}
		}
	})
}

// mapped returns how many bytes of the index are written.
func (s scarce) mapped() (sum int64) {
	err := s.vol.Extents(ctx, 0, pebblefs.DataStart, func(n int64, hole bool) bool {
		if !hole {
			sum += n
		}
		return true
	})
	if err != nil {
		s.t.Error(err)
	}
	return sum
}

// However values are removed, their space is freed within a minute, though nothing else is written.
func TestDeletedValuesAreFreed(t *testing.T) {
	tiertest.Standard(t)
	const total = 4 << 20
	each := func(size int, fn func(tx *db.Tx, name []byte, v db.Value)) func(*db.Tx) error {
		return func(tx *db.Tx) error {
			random := rand.NewChaCha8([32]byte{})
			for i := range total / size {
				v := make([]byte, size)
				random.Read(v)
				fn(tx, fmt.Append(nil, i), db.Raw(v))
			}
			return nil
		}
	}
	set := func(tx *db.Tx, name []byte, v db.Value) { tx.Set(name, v, false) }
	del := func(tx *db.Tx, name []byte, _ db.Value) { tx.Del(db.None, name) }
	push := each(2<<10, func(tx *db.Tx, _ []byte, v db.Value) { tx.Push(b("k"), false, v) })
	for name, units := range map[string][2]func(*db.Tx) error{
		"short strings": {each(8<<10, set), each(8<<10, del)},
		"long strings":  {each(256<<10, set), each(256<<10, del)},
		"list":          {push, calls("Del k -")[0]},
		"trimmed list":  {push, func(tx *db.Tx) error { return tx.Trim(b("k"), 0, 0) }},
		"flush":         {each(2<<10, set), func(tx *db.Tx) error { _, err := tx.Clear(); return err }},
		"expiry": {each(8<<10, set), each(8<<10, func(tx *db.Tx, name []byte, _ db.Value) {
			tx.Expire(db.None, name, tx.Now()+1000)
		})},
		"stream": {each(2<<10, func(tx *db.Tx, name []byte, v db.Value) {
			s, _ := tx.Entries(b("k"), true)
			s.Add(s.State().Last.Next(), [][]byte{name, v})
		}), calls("Del k -")[0]},
	} {
		onScarce(t, func(s scarce) {
			d := s.open()
			defer d.Abort()
			err := errors.Join(d.Update(ctx, units[0]), d.Update(ctx, units[1]))
			time.Sleep(time.Minute)
			mapped := s.mapped()
			err = errors.Join(err, d.Check(ctx))
			if err != nil || mapped > total/16 {
				s.t.Errorf("%s: %d bytes are left, %v", name, mapped, err)
			}
		})
	}
}

// A removal that is too large for memory rewrites its key despite a full quota. On full disks it copies nothing.
func TestLargeRemovalNeedsSpaceButNoQuota(t *testing.T) {
	withScarce(t, func(s scarce) {
		d, err := db.Open(ctx, s.vol, db.Options{MaxUnitBytes: 128 << 10, MaxPointDeletes: 64})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Abort()
		for from := 0; from < 3000 && err == nil; from += 100 {
			err = d.Update(ctx, func(tx *db.Tx) error {
				for i := range 100 {
					tx.ZPut(b("z"), fmt.Append(nil, 10000+from+i), 1, 0)
				}
				return nil
			})
		}
		remove := func(tx *db.Tx) error { _, err := tx.ZRemRanks(b("z"), 0, 599); return err }
		d.SetFull(true)
		if err := errors.Join(err, d.Update(ctx, remove)); err != nil {
			t.Fatalf("with a full quota: %v", err)
		}
		tx := d.Enter()
		s.FailAfter(-2)
		for deadline := time.Now().Add(time.Minute); s.vol.HasSpace(64<<10) && time.Now().Before(deadline); {
			time.Sleep(time.Millisecond) // The volume measures its free space at intervals.
		}
		err = tx.Whole(func() error { return remove(tx) })
		s.Refill()
		if tx.Leave(); !errors.Is(err, db.ErrMemory) {
			t.Errorf("on full disks: %v", err)
		}
	})
}
