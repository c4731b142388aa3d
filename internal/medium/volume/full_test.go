package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// chunkBytes is the size of the writes that fill a cluster: more than an overdraft covers.
const chunkBytes = 256 << 10

// smallCluster is one node with a small disk, and a process with a pool of volumes on it.
type smallCluster struct {
	*mediumtest.Cluster
	t     *testing.T
	owner *mediumtest.Owner
	opts  Options
	lives int
	open  []*onDisk
}

// onDisk is an open volume with the stamp of each chunk that was written to it.
type onDisk struct {
	*Volume
	med    *medium.Medium
	stamps map[int64]uint64
}

func withSmallCluster(t *testing.T, limit int64, mode Mode, fn func(c *smallCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &smallCluster{Cluster: mediumtest.NewCluster(t, 1), t: t, opts: Options{Mode: mode, Pool: NewPool(nil), ReplayBytes: 256 << 10}}
		defer c.Close()
		c.Limit(limit)
		time.Sleep(time.Millisecond) // This lets the first report arrive.
		c.owner = c.Owner("owner")
		defer func() {
			for _, d := range c.open {
				d.Abort()
			}
		}()
		fn(c)
	})
}

func (c *smallCluster) create(name string) *onDisk {
	rec, err := medium.Create(c.t.Context(), c.owner.Options(), catalog.Medium{
		Name: name, Kind: catalog.KindVolume, Owner: "root", Size: 1 << 30, Policy: catalog.Policy{Replicas: 1},
	})
	no(c.t, err)
	d := &onDisk{med: c.owner.Open(rec.ID), stamps: map[int64]uint64{}}
	d.Volume = mustOpen(c.t, OnMedium(d.med), c.opts)
	c.open = append(c.open, d)
	return d
}

// crash kills the process and opens all volumes in another.
func (c *smallCluster) crash() {
	c.owner.Die()
	for _, d := range c.open {
		c.owner.Defer(d.Abort)
	}
	c.lives++
	c.owner, c.opts.Pool = c.Owner(fmt.Sprint("owner", c.lives)), NewPool(nil)
	time.Sleep(2 * atoll.LeaseTTL)
	for _, d := range c.open {
		d.med = c.owner.Open(d.id)
		d.Volume = mustOpen(c.t, OnMedium(d.med), c.opts)
	}
}

func (d *onDisk) put(chunk int64, n uint64) error {
	p := make([]byte, chunkBytes)
	stamp(p, n)
	err := d.Write(context.Background(), nil, p, chunk*chunkBytes, false)
	if err == nil {
		d.stamps[chunk] = n
	}
	return err
}

func (d *onDisk) trim(t *testing.T, chunk int64) {
	t.Helper()
	no(t, d.Discard(t.Context(), chunk*chunkBytes, chunkBytes, false))
	d.stamps[chunk] = 0
}

// fill writes new chunks until one is refused, and returns how many were not.
func (d *onDisk) fill(t *testing.T) (n int64) {
	t.Helper()
	for ; ; n++ {
		at := int64(len(d.stamps))
		if err := d.put(at, uint64(at+1)); err != nil {
			if !errors.Is(err, atoll.ErrNoSpace) {
				t.Fatal(err)
			}
			no(t, d.Flush(t.Context())) // What was admitted can finish.
			return n
		}
	}
}

// topUp fills what a full volume's own open segments give back once it is idle. How much that
// is, up to a few MiB, depends on when its checkpoints ran.
func (d *onDisk) topUp(t *testing.T) int64 {
	t.Helper()
	time.Sleep(10 * time.Second)
	return d.fill(t)
}

func (d *onDisk) verify(t *testing.T) {
	t.Helper()
	got, want := make([]byte, chunkBytes), make([]byte, chunkBytes)
	for chunk, n := range d.stamps {
		no(t, d.Read(t.Context(), got, chunk*chunkBytes))
		if stamp(want, n); !bytes.Equal(got, want) {
			t.Fatalf("chunk %d is not that of write %d", chunk, n)
		}
	}
}

func eachMode(t *testing.T, fn func(t *testing.T, mode Mode)) {
	for _, mode := range []Mode{Writethrough, Writeback} {
		t.Run(mode.String(), func(t *testing.T) { fn(t, mode) })
	}
}

// A full cluster refuses immediately and changes nothing, lets a file system's metadata through, opens after a crash,
// and takes writes again after a discard.
func TestFullCluster(t *testing.T) {
	tiertest.Standard(t)
	eachMode(t, func(t *testing.T, mode Mode) {
		withSmallCluster(t, 40<<20, mode, func(c *smallCluster) {
			t, d := c.t, c.create("disk")
			chunks := d.fill(t)
			if chunks*chunkBytes < 22<<20 { // Up to 1 MiB of each 4 MiB segment may stay unused.
				t.Fatalf("%d MiB fit into 30 MiB for users", chunks*chunkBytes>>20)
			}
			chunks += d.topUp(t)
			if mode == Writethrough && chunks*chunkBytes < 26<<20 {
				t.Fatalf("in the end %d MiB fit into 30 MiB for users", chunks*chunkBytes>>20)
			}
			begun := time.Now()
			for range 100 {
				if err := d.put(chunks, 1); !errors.Is(err, atoll.ErrNoSpace) {
					t.Fatalf("write to a full cluster: %v", err)
				}
			}
			if took := time.Since(begun); took > 2*spaceLook { // One refusal may wait for a checkpoint.
				t.Errorf("100 refusals waited %v for space that cannot come", took)
			}
			d.stamps[chunks] = 0
			page := make([]byte, atoll.BlockSize)
			for round := range int64(3) { // Each burst leaves some of the overdraft to the next.
				n := int64(0)
				for d.Write(t.Context(), nil, page, 512<<20+(round<<12+n)*atoll.BlockSize, false) == nil {
					n++
				}
				if n < 10 {
					t.Fatalf("burst %d: %d small writes on a full cluster", round, n)
				}
				no(t, d.Flush(t.Context()))
				time.Sleep(2 * overdraftPause)
			}
			c.crash()
			d.verify(t)
			_, before := d.Space()
			for i := range chunks / 2 {
				d.trim(t, 2*i)
			}
			if _, free := d.Space(); free < before+8<<20 {
				t.Errorf("%d MiB are free after half was discarded", free>>20)
			}
			if n := d.fill(t); n < chunks/4 {
				t.Errorf("%d chunks fit after %d were discarded", n, chunks/2)
			}
			c.crash()
			d.verify(t)
			no(t, d.Check(t.Context()))
			no(t, d.Close(t.Context()))
			no(t, d.med.Close(t.Context()))
		})
	})
}

// A writer waits for what another, idle volume can free: by overwrites that no checkpoint
// knows yet, and by a deleted version.
func TestWriterWaitsForOtherVolume(t *testing.T) {
	tiertest.Standard(t)
	withSmallCluster(t, 40<<20, Writethrough, func(c *smallCluster) {
		t, idle, busy := c.t, c.create("idle"), c.create("busy")
		var kept medium.Version
		for round := range uint64(3) {
			for i := range int64(24) { // These chunks make 6 MiB.
				no(t, idle.put(i, round+1))
			}
			if round == 0 {
				var err error
				kept, err = idle.Backup(t.Context(), BackupOptions{})
				no(t, err)
			}
		}
		if n := busy.fill(t) * chunkBytes; n < 13<<20 { // Without reclaim, at most 12 MiB would fit.
			t.Fatalf("%d MiB fit beside 12 MiB of live data in 30", n>>20)
		}
		busy.topUp(t)
		no(t, idle.DeleteVersion(t.Context(), kept.Number))
		if n := busy.fill(t) * chunkBytes; n < 3<<20 {
			t.Fatalf("%d MiB fit after a version of 6 MiB was deleted", n>>20)
		}
		idle.verify(t)
		busy.verify(t)
	})
}

// Volumes stay at the limit, with discards and crashes. No admitted write fails later, no
// refused one changes anything, and in the end all space is back.
func TestHoverAtLimit(t *testing.T) {
	tiertest.Standard(t)
	steps := 300
	if tiertest.FullSize() {
		steps = 10000
	}
	eachMode(t, func(t *testing.T, mode Mode) {
		withSmallCluster(t, 32<<20, mode, func(c *smallCluster) {
			t, rng := c.t, rand.New(rand.NewPCG(1, uint64(mode)))
			for i := range 3 {
				c.create(fmt.Sprint("disk", i))
			}
			refused, written := 0, 0
			for step := range steps {
				d, chunk := c.open[rng.IntN(3)], rng.Int64N(60)
				switch {
				case step%130 == 129:
					for _, d := range c.open {
						no(t, d.Flush(t.Context()))
					}
					c.crash()
				case step%5 == 4:
					d.trim(t, chunk)
				default:
					switch err := d.put(chunk, uint64(step+1)); {
					case errors.Is(err, atoll.ErrNoSpace):
						refused++
					case err != nil:
						t.Fatal(err)
					case refused > 0:
						written++
					}
				}
			}
			if refused < 5 || written < 5 {
				t.Errorf("%d writes were refused, and %d succeeded after the first of them", refused, written)
			}
			for _, d := range c.open {
				no(t, d.Flush(t.Context()))
				d.verify(t)
				no(t, d.Check(t.Context()))
				no(t, d.Discard(t.Context(), 0, d.Size(), false))
			}
			time.Sleep(time.Minute)
			clear(c.open[0].stamps)
			if n := (c.open[0].fill(t) + c.open[0].topUp(t)) * chunkBytes; n < 20<<20 {
				t.Errorf("%d MiB fit into 24 after everything was discarded", n>>20)
			}
		})
	})
}

// A volume with one page takes little space, while it is open and after a crash.
func TestSmallVolumesCostLittle(t *testing.T) {
	const limit, count = 2 << 30, 20
	withSmallCluster(t, limit, Writeback, func(c *smallCluster) {
		t := c.t
		each := func() int64 { return int64(c.Used()*limit) / count }
		for i := range count {
			d := c.create(fmt.Sprint("disk", i))
			put(t, d.Volume, 0, uint64(i+1))
			no(t, d.Flush(t.Context()))
		}
		if each() > 300<<10 {
			t.Errorf("an open volume takes %d KiB", each()>>10)
		}
		c.crash()
		for i, d := range c.open {
			if got := pageOf(t, d.Volume, 0); got != uint64(i+1) {
				t.Fatalf("volume %d has %d", i, got)
			}
			no(t, d.Close(t.Context()))
			no(t, d.med.Close(t.Context()))
		}
		time.Sleep(5 * time.Second)
		if each() > 32<<10 {
			t.Errorf("a closed volume takes %d KiB", each()>>10)
		}
	})
}

// Discarded data leave the disks without a further write, even when the volume is closed right away.
func TestDiscardFreesSpace(t *testing.T) {
	for _, closed := range []bool{false, true} {
		withSmallCluster(t, 1<<30, Writeback, func(c *smallCluster) {
			t, d := c.t, c.create("disk")
			for i := range int64(64) {
				no(t, d.put(i, 1))
			}
			no(t, d.Flush(t.Context()))
			no(t, d.Discard(t.Context(), 0, d.Size(), false))
			if closed {
				no(t, d.Close(t.Context()))
				no(t, d.med.Close(t.Context()))
			}
			time.Sleep(10 * time.Second)
			if used := int64(c.Used() * (1 << 30)); used-c.opts.Pool.Use().Open > 9<<20 {
				t.Errorf("closed %v: %d of 16 MiB are in use", closed, used>>20)
			}
		})
	}
}

// A few pages that were written many times take little space after Repack, each time that the volume is opened.
func TestRepack(t *testing.T) {
	const limit = 1 << 30
	withSmallCluster(t, limit, Writethrough, func(c *smallCluster) {
		t, d := c.t, c.create("disk")
		for life := range uint64(3) {
			for i := range uint64(80) {
				put(t, d.Volume, pageNo(i%8*fan), life*100+i)
			}
			no(t, d.Repack(t.Context(), d.med))
			time.Sleep(time.Minute)
			if used := int64(c.Used() * limit); used > 160<<10 {
				t.Errorf("life %d: 8 pages take %d KiB", life, used>>10)
			}
			c.crash()
			for i := range uint64(8) {
				if got := pageOf(t, d.Volume, pageNo(i*fan)); got != life*100+72+i {
					t.Fatalf("life %d: page %d has %d", life, i*fan, got)
				}
			}
		}
		no(t, d.Check(t.Context()))
	})
}

// A write that the nodes have stored and not yet acknowledged is both owed and used. That
// is no reason to refuse another write that fits.
func TestWritesInFlightCountOnce(t *testing.T) {
	eachMode(t, func(t *testing.T, mode Mode) {
		synctest.Test(t, func(t *testing.T) {
			s := newMemStore(1<<30, 1)
			setFree := func(n int64) {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.used = 0.95 - float64(n)/(1<<40)
			}
			setFree(5 * chunkBytes / 2)
			d := &onDisk{Volume: mustOpen(t, s, Options{Mode: mode}), stamps: map[int64]uint64{}}
			defer d.Abort()
			s.lazy = true
			done := make(chan error, 2)
			write := func(chunk int64) {
				done <- d.Write(t.Context(), nil, bytes.Repeat([]byte{1}, chunkBytes), chunk*chunkBytes, true)
			}
			go write(0)
			synctest.Wait()
			setFree(3 * chunkBytes / 2)
			go write(1)
			for range 4 {
				time.Sleep(2 * spaceLook)
				s.ack(s.waiting())
			}
			no(t, <-done)
			no(t, <-done)
		})
	})
}

// Abort does not wait for a checkpoint whose nodes do not answer.
func TestAbortDuringCheckpoint(t *testing.T) {
	withSmallCluster(t, 40<<20, Writethrough, func(c *smallCluster) {
		d := c.create("disk")
		no(c.t, d.put(0, 1))
		c.owner.Die()
		d.forceCheckpoint()
		time.Sleep(time.Second)
		if len(d.ckpt) == 0 {
			c.t.Fatal("no checkpoint waits")
		}
		begun := time.Now()
		if d.Abort(); time.Since(begun) > 0 {
			c.t.Errorf("Abort waited for %v", time.Since(begun))
		}
	})
}

// hookedContext calls a function when it is first asked whether it has ended.
type hookedContext struct {
	context.Context
	hook func()
}

func (c hookedContext) Err() error {
	c.hook()
	return c.Context.Err()
}

// Segments that are reclaimed during a check are not reported as damaged.
func TestCheckDuringReclaim(t *testing.T) {
	withSmallCluster(t, 40<<20, Writethrough, func(c *smallCluster) {
		t, d := c.t, c.create("disk")
		for i := range int64(40) {
			no(t, d.put(i, 1))
		}
		used := c.Used()
		sum, bad := d.med.Mend(hookedContext{t.Context(), sync.OnceFunc(func() {
			no(t, d.Discard(t.Context(), 0, 40*chunkBytes, true))
			no(t, d.Checkpoint(t.Context()))
			time.Sleep(time.Minute)
		})})
		if c.Used() >= used {
			t.Fatalf("%.2f of the disk was used, and %.2f still is", used, c.Used())
		}
		if sum.Damaged > 0 || len(bad) > 0 {
			t.Errorf("%d blocks are damaged: %v", sum.Damaged, bad)
		}
	})
}
