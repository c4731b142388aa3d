package medium_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// agedVolume is a volume with data in each GiB, and the segment table that it would have if it were full and had been overwritten ten times.
type agedVolume struct {
	*volume.Volume
	t     *testing.T
	c     *mediumtest.Cluster
	owner *mediumtest.Owner
	opts  medium.Options
	m     *medium.Medium
	rng   *rand.Rand

	gib, compacted int
	first          atoll.Ordinal
}

func newAgedVolume(t *testing.T, c *mediumtest.Cluster, gib int) *agedVolume {
	a := &agedVolume{t: t, c: c, gib: gib, rng: rand.New(rand.NewPCG(1, 2))}
	a.start("first")
	rec, err := medium.Create(t.Context(), a.opts, catalog.Medium{Name: "aged", Kind: catalog.KindVolume, Owner: "root", Size: int64(gib) << 30, Policy: catalog.Policy{Replicas: 1, Segment: atoll.SegmentBlocks}})
	must(t, err)
	a.m, a.Volume = a.open(rec.ID)
	a.first, a.compacted, err = a.m.Age(t.Context(), 16*gib)
	must(t, err)
	for i := range gib {
		a.write(i, 1)
	}
	must(t, a.Checkpoint(t.Context()))
	return a
}

func (a *agedVolume) start(process string) {
	a.owner = a.c.Owner(process)
	a.opts = a.owner.Options()
	a.opts.Cache, a.opts.Log = medium.NewCache(), slog.New(slog.DiscardHandler)
}

func (a *agedVolume) open(id atoll.MediumID) (*medium.Medium, *volume.Volume) {
	m, err := medium.Open(a.t.Context(), a.opts, id)
	must(a.t, err)
	v, err := volume.Open(a.t.Context(), volume.OnMedium(m), volume.Options{})
	must(a.t, err)
	a.owner.Defer(func() {
		v.Abort()
		ended, end := context.WithCancel(context.Background())
		end()
		_ = m.Close(ended)
	})
	return m, v
}

func (a *agedVolume) write(gib, blocks int) {
	buf := host.Alloc(blocks * atoll.BlockSize)
	defer buf.Release()
	must(a.t, a.Write(a.t.Context(), buf, buf.Bytes(), int64(gib)<<30+a.rng.Int64N(500)<<21, true))
}

func (a *agedVolume) anyCompacted() atoll.Ordinal {
	return a.first + atoll.Ordinal(a.rng.IntN(a.compacted))
}

// overwrite makes random writes at the pace of a hard disk. Each replaces a block of the generated segments.
func (a *agedVolume) overwrite(writes, blocks int) {
	for range writes {
		a.write(a.rng.IntN(a.gib), blocks)
		a.m.Live(a.anyCompacted(), -1)
		time.Sleep(seekTime)
	}
}

func (a *agedVolume) snapshot() uint64 {
	v, err := a.Backup(a.t.Context(), volume.BackupOptions{})
	must(a.t, err)
	must(a.t, a.Settled(a.t.Context()))
	return v.Number
}

const seekTime = 8 * time.Millisecond

// hardDisk adds up what reads would take if each were a seek, and then ran at the speed of a link of 1 Gbit/s.
type hardDisk struct {
	sync.Mutex
	busy time.Duration
}

func (d *hardDisk) serve(op host.Op, _ string, _, n int64) error {
	d.Lock()
	defer d.Unlock()
	if op == host.OpRead {
		d.busy += seekTime + time.Duration(n*int64(time.Second)/115e6)
	}
	return nil
}

func (d *hardDisk) take() (busy time.Duration) {
	d.Lock()
	defer d.Unlock()
	busy, d.busy = d.busy, 0
	return busy
}

func processorTime(fn func()) time.Duration {
	now := func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	began := now()
	fn()
	return now() - began
}

func medianTime(rounds int, fn func()) time.Duration {
	var all []time.Duration
	for range rounds {
		all = append(all, processorTime(fn))
	}
	slices.Sort(all)
	return all[rounds/2]
}

func heapBytes() int64 {
	var s runtime.MemStats
	runtime.GC()
	runtime.GC() // The second one empties the pools of buffers.
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

// agedCosts is what work on an aged volume takes.
type agedCosts struct {
	write, snapshot, openCPU time.Duration
	openDisk                 time.Duration
	manifest                 int64
	memory, clones           int64
}

func measureAged(t *testing.T, gib int) (costs agedCosts) {
	inBubble(t, 1, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, disk := t.Context(), new(hardDisk)
		c.Kill(1)
		c.Disk(1).Before = disk.serve
		c.Restart(1)
		a := newAgedVolume(t, c, gib)
		if tiertest.FullSize() {
			costs.write = medianTime(9, func() { a.overwrite(500, 1) }) / 500
			costs.snapshot = medianTime(9, func() { a.overwrite(100, 1); a.snapshot() })
		}

		const rounds = 32
		before := a.m.ManifestBytes()
		for range rounds {
			for range 1000 {
				a.m.Live(a.anyCompacted(), -1)
			}
			must(t, a.Checkpoint(ctx))
		}
		costs.manifest = (a.m.ManifestBytes() - before) / rounds

		version := a.snapshot()
		must(t, a.owner.Catalog.SetNodeLabel(ctx, 1, "hdd"))
		a.overwrite(1400, 16)
		a.owner.Die()
		time.Sleep(2 * atoll.LeaseTTL)
		a.start("second")
		heap := heapBytes()
		disk.take()
		costs.openCPU = processorTime(func() { a.m, a.Volume = a.open(a.m.Info().ID) })
		costs.openDisk, costs.memory = disk.take(), heapBytes()-heap

		for i := range 100 {
			rec, err := medium.Clone(ctx, a.opts, a.m, version, catalog.Medium{Name: fmt.Sprint("clone", i), Owner: "root"})
			must(t, err)
			m, v := a.open(rec.ID)
			must(t, v.Read(ctx, make([]byte, atoll.BlockSize), 0))
			for range 100 {
				must(t, m.LookUp(ctx, a.anyCompacted()))
			}
		}
		costs.clones = heapBytes() - heap - costs.memory
	})
	return costs
}

func TestGrowthAgedVolume(t *testing.T) {
	tiertest.Standard(t)
	small, large := measureAged(t, 100), measureAged(t, 1000)
	t.Logf("100 GiB: %+v; 1000 GiB: %+v", small, large)
	if large.manifest > 2*small.manifest {
		t.Errorf("the same change takes manifests of %d and %d bytes", small.manifest, large.manifest)
	}
	if large.openDisk > 10*time.Second || large.openDisk > 2*small.openDisk {
		t.Errorf("the reads of a takeover would take a hard disk %v and %v", small.openDisk, large.openDisk)
	}
	if large.memory > 40<<20 || large.clones-small.clones > large.memory {
		t.Errorf("the volume takes %d bytes, and its clones %d", large.memory, large.clones)
	}
	if !tiertest.FullSize() {
		return
	}
	small, large = measureAged(t, 10), measureAged(t, 10<<10)
	t.Logf("10 GiB: %+v; 10 TiB: %+v", small, large)
	ratio := func(a, b time.Duration) string { return fmt.Sprintf("%.1f times", float64(a)/float64(b)) }
	tiertest.Figure(t, "CPU of a write, 10 TiB to 10 GiB", ratio(large.write, small.write), "1.5 times")
	tiertest.Figure(t, "the same of 100 writes and a snapshot", ratio(large.snapshot, small.snapshot), "1.5 times")
	tiertest.Figure(t, "manifest after 1,000 writes to 10 TiB", fmt.Sprintf("%d KiB", large.manifest>>10), "as at 100 GiB")
	tiertest.Figure(t, "takeover of 10 TiB, disk and CPU", fmt.Sprintf("%.1f s and %.1f s", large.openDisk.Seconds(), large.openCPU.Seconds()), "10 s")
	tiertest.Figure(t, "memory of 10 TiB, and of 100 clones", fmt.Sprintf("%d and %d MiB", large.memory>>20, large.clones>>20), "--memory")
}
