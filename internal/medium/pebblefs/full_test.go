package pebblefs_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// scarceVolume returns a new volume whose space can be made to run out.
func scarceVolume(t *testing.T, c *mediumtest.Cluster) (*volume.Volume, *fstest.Scarce) {
	t.Helper()
	o := c.Owner("a")
	s := &fstest.Scarce{Store: volume.OnMedium(o.Open(o.Create("index", 1024).ID))}
	vol, err := volume.Open(t.Context(), s, volume.Options{})
	check(t, err)
	o.Defer(vol.Abort)
	return vol, s
}

func smallIndex(t *testing.T, vol *volume.Volume) *pebblefs.Index {
	t.Helper()
	o := &pebble.Options{MemTableSize: 64 << 10, L0CompactionThreshold: 2, L0StopWritesThreshold: 3, CacheSize: 1}
	x, err := pebblefs.OpenIndex(t.Context(), vol, pebblefs.IndexOptions{Pebble: o})
	check(t, err)
	return x
}

// commitUpTo makes commits that checkCommits understands, and returns the last that was
// acknowledged as durable.
func commitUpTo(x *pebblefs.Index, from, to uint64) (synced uint64, err error) {
	for i := from; i <= to; i++ {
		b := x.NewBatch()
		_ = b.Set([]byte("counter"), fmt.Append(nil, i), nil)
		_ = b.Set(key(i%50), bytes.Repeat(fmt.Append(nil, i, " "), 200), nil)
		_ = b.Set([]byte("padding"), make([]byte, 4000), nil)
		if err := x.Commit(b, i%10 == 0); err != nil {
			return synced, err
		}
		if i%10 == 0 {
			synced = i
		}
	}
	return synced, nil
}

// Space runs out at each write in turn: of the first commit, the log, flushes, compactions,
// discards and the close. The stopped index still reads right. Without any space it opens,
// has all that was acknowledged and refuses to prepare; with space it goes on.
func TestNoSpaceAtEveryWrite(t *testing.T) {
	tiertest.Standard(t)
	commits := uint64(20)
	if tiertest.FullSize() {
		commits = 100
	}
	at := 0
	for exhausted := true; exhausted; at++ {
		inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
			vol, space := scarceVolume(t, c)
			space.FailAfter(at)
			x := smallIndex(t, vol)
			synced, err := commitUpTo(x, 1, commits)
			if err != nil && !errors.Is(err, atoll.ErrNoSpace) {
				t.Fatalf("write %d: %v", at, err)
			}
			check(t, x.Flush())
			synctest.Wait()
			check(t, x.CheckLevels(nil))
			if found := checkCommits(t, x.DB); found < synced {
				t.Fatalf("write %d: the index reads commit %d, acknowledged %d", at, found, synced)
			}
			if cerr := x.Close(t.Context()); err != nil && cerr == nil {
				t.Fatalf("write %d: closed without the error %v", at, err)
			}
			exhausted = space.Exhausted()

			space.FailAfter(0)
			x = smallIndex(t, vol)
			found := checkCommits(t, x.DB)
			if found < synced {
				t.Fatalf("write %d: found commit %d, acknowledged %d", at, found, synced)
			}
			if err := x.Prepare(); !errors.Is(err, atoll.ErrNoSpace) || x.Err() != nil {
				t.Fatalf("write %d: prepared with %v, stopped with %v", at, err, x.Err())
			}
			space.FailAfter(at % 4) // The failure comes in the middle of Prepare.
			if err := x.Prepare(); err != nil && !errors.Is(err, atoll.ErrNoSpace) {
				t.Fatal(err)
			}
			space.Refill()
			_, err = commitUpTo(x, found+1, found+3)
			check(t, err, x.Close(t.Context()))
			x = smallIndex(t, vol)
			if n := checkCommits(t, x.DB); n != found+3 {
				t.Fatalf("write %d: found commit %d, want %d", at, n, found+3)
			}
			check(t, x.Check(), x.Close(t.Context()))
		})
	}
	if t.Logf("%d writes", at); at < 25 {
		t.Errorf("only %d writes", at)
	}
}

func TestOpeningWritesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		vol, space := scarceVolume(t, c)
		x := smallIndex(t, vol)
		_, err := commitUpTo(x, 1, 10)
		check(t, err)
		time.Sleep(time.Second)
		check(t, x.Close(t.Context()))
		space.FailAfter(0)
		x = smallIndex(t, vol)
		time.Sleep(time.Minute)
		found := checkCommits(t, x.DB)
		if check(t, x.Close(t.Context())); found != 10 || space.Exhausted() {
			t.Errorf("found commit %d; tried to write: %v", found, space.Exhausted())
		}
	})
}

// A table that is damaged above the volume's checksums stops the index, not the process.
func TestDamagedTable(t *testing.T) {
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		vol, _ := scarceVolume(t, c)
		x := smallIndex(t, vol)
		_, err := commitUpTo(x, 1, 10)
		check(t, err, x.Flush(), x.Close(t.Context()))
		fs, err := pebblefs.Open(t.Context(), vol, pebblefs.Options{})
		check(t, err)
		names, err := fs.List("index")
		check(t, err)
		for _, name := range names {
			if strings.HasSuffix(name, ".sst") {
				f, err := fs.OpenReadWrite("index/"+name, vfs.WriteCategoryUnspecified)
				check(t, err)
				_, err = f.WriteAt([]byte("damage"), 10)
				check(t, err, f.Sync(), f.Close())
			}
		}
		check(t, fs.Close(t.Context()))
		x = smallIndex(t, vol)
		if _, _, err := x.Get([]byte("counter")); !pebble.IsCorruptionError(err) || !errors.Is(x.Err(), atoll.ErrCorrupt) {
			t.Errorf("read with %v, stopped with %v", err, x.Err())
		}
		if err := x.Check(); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("checked with %v", err)
		}
		if err := x.Close(t.Context()); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("closed with %v", err)
		}
	})
}

// Compactions that keep failing hold up neither commits nor the close, and are retried slowly.
func TestCompactionsFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		var tries atomic.Int64
		fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && failing.Load() {
				tries.Add(1)
				return errorfs.ErrInjected
			}
			return nil
		}))
		o := &pebble.Options{MemTableSize: 64 << 10, L0CompactionThreshold: 2, L0StopWritesThreshold: 3, DisableTableStats: true}
		x, err := pebblefs.OpenIndexOn(fs, pebblefs.IndexOptions{Pebble: o})
		check(t, err)
		failing.Store(true)
		_, err = commitUpTo(x, 1, 200)
		time.Sleep(time.Minute)
		if n := tries.Load(); err != nil || n == 0 || n > 500 {
			t.Fatalf("%d reads failed: %v", n, err)
		}
		failing.Store(false)
		time.Sleep(10 * time.Second)
		if n := x.Metrics().Levels[0].Sublevels; n > 1 {
			t.Errorf("%d sublevels are left", n)
		}
		check(t, x.Close(t.Context()))
	})
}

// mapped returns how many bytes of a volume's index are written.
func mapped(t *testing.T, vol *volume.Volume) (sum int64) {
	t.Helper()
	check(t, vol.Extents(t.Context(), 0, pebblefs.DataStart, func(n int64, hole bool) bool {
		if !hole {
			sum += n
		}
		return true
	}))
	return sum
}

// Deleted records leave the volume of an idle index within a minute, even when it is opened again in between and only
// Pebble's tables record them.
func TestDeletedRecordsAreFreed(t *testing.T) {
	tiertest.Standard(t)
	for _, reopen := range []bool{false, true} {
		inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
			vol, _ := scarceVolume(t, c)
			open := func() *pebblefs.Index {
				x, err := pebblefs.OpenIndex(t.Context(), vol, pebblefs.IndexOptions{})
				check(t, err)
				return x
			}
			const records, size = 400, 20 << 10
			x, value, random := open(), make([]byte, size), rand.NewChaCha8([32]byte{})
			b := x.NewBatch()
			for i := range uint64(records) {
				random.Read(value)
				check(t, b.Set(key(i), value, nil))
			}
			check(t, x.Commit(b, true), x.Compact(t.Context(), key(0), key(records), false))
			b = x.NewBatch()
			for i := uint64(0); i < records; i += 4 {
				check(t, b.DeleteSized(key(i), size, nil))
			}
			check(t, x.Commit(b, true))
			if reopen {
				check(t, x.Close(t.Context()))
				x = open()
			} else {
				x.Deleted(records / 4 * size)
			}
			time.Sleep(time.Minute)
			if n, want := mapped(t, vol), int64(records*size*3/4); n < want || n > want+want/20 {
				t.Errorf("reopen %v: %d bytes are mapped, want about %d", reopen, n, want)
			}
			check(t, x.Close(t.Context()))
		})
	}
}

// A replayed log that is larger than the reserve is not written in part: that would take
// the reserve from all other media, and never give it back.
func TestPrepareLeavesTheReserve(t *testing.T) {
	tiertest.Standard(t)
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		c.Limit(64 << 20)
		time.Sleep(time.Second)
		open := func(vol *volume.Volume) *pebblefs.Index {
			x, err := pebblefs.OpenIndex(t.Context(), vol, pebblefs.IndexOptions{Pebble: &pebble.Options{MemTableSize: 32 << 20, CacheSize: 1}})
			check(t, err)
			return x
		}
		vol, _ := scarceVolume(t, c)
		x := open(vol)
		value := make([]byte, 64<<10)
		for i := 0; x.Metrics().WAL.Size < 14<<20; i++ {
			_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(value)
			b := x.NewBatch()
			check(t, b.Set(key(uint64(i)), value, nil), x.Commit(b, true))
		}
		x.Abort()
		_ = x.Close(t.Context())

		other := fstest.NewNamed(t, c, "other")
		defer other.Abort()
		buf := host.Alloc(1 << 20)
		defer buf.Release()
		var size int64
		for other.Write(t.Context(), buf, buf.Bytes(), size<<20, true) == nil {
			size++
		}
		x = open(vol)
		defer x.Close(t.Context())
		before := mapped(t, vol)
		if err := x.Prepare(); !errors.Is(err, atoll.ErrNoSpace) {
			t.Fatalf("prepare in a full cluster: %v", err)
		}
		if more := mapped(t, vol) - before; more > 0 {
			t.Errorf("the failed attempt keeps %d bytes", more)
		}
		check(t, other.Discard(t.Context(), 0, size<<20, true))
		time.Sleep(10 * time.Second)
		check(t, x.Prepare())
	})
}

// Another program leaves less than the reserve for admitted writes. Records are deleted all the
// same, also by an index that is opened only then, and their space comes back.
func TestDeleteBeyondTheReserve(t *testing.T) {
	tiertest.Standard(t)
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		const disk, records, size = 256 << 20, 200, 64 << 10
		c.Limit(disk)
		time.Sleep(time.Second)
		vol, _ := scarceVolume(t, c)
		open := func() *pebblefs.Index {
			x, err := pebblefs.OpenIndex(t.Context(), vol, pebblefs.IndexOptions{})
			check(t, err)
			return x
		}
		x, value, random := open(), make([]byte, size), rand.NewChaCha8([32]byte{})
		b := x.NewBatch()
		for i := range uint64(records) {
			random.Read(value)
			check(t, b.Set(key(i), value, nil))
		}
		check(t, x.Commit(b, true), x.Compact(t.Context(), key(0), key(records), false), x.Close(t.Context()))
		time.Sleep(2 * time.Minute) // This lets garbage be reclaimed and open segments be sealed.
		left := atoll.ReservesFor(disk).Admitted - 1<<20
		for _, id := range c.IDs() {
			total, free, err := c.Disk(id).Space()
			check(t, err)
			c.Disk(id).SetSize(total - free + left)
		}
		time.Sleep(time.Second)

		x = open()
		defer x.Close(t.Context())
		b = x.NewBatch()
		for i := range uint64(records - 10) {
			check(t, b.DeleteSized(key(i), size, nil))
		}
		check(t, x.Prepare(), x.Commit(b, true))
		x.Deleted((records - 10) * size)
		time.Sleep(time.Minute)
		check(t, x.Err())
		if _, free, _ := c.Disk(c.IDs()[0]).Space(); free < left+records*size/2 {
			t.Errorf("%d bytes are free, %d were before", free, left)
		}
	})
}
