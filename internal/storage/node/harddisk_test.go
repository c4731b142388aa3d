package node

import (
	"fmt"
	"path"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The times are those of rig.HardDisk. A block of a large directory of ext4 holds about 60 segments' names.
const (
	seekTime       = 6500 * time.Microsecond
	flushTime      = 8 * time.Millisecond
	bytesPerSecond = 150e6
	namesPerBlock  = 60
)

// hardDisk models a disk with cold caches in virtual time. Its sealed segments have states and names, but no files.
type hardDisk struct {
	*hosttest.Disk
	sealed int
}

func sealedSeg(i int) atoll.SegmentID {
	return atoll.SegmentID{Medium: atoll.MediumID(100 + i%200), Ordinal: atoll.Ordinal(1 + i), Copyset: 3}
}

func newHardDisk(t *testing.T, segments, unsealed int, clean bool) *hardDisk {
	d, all := memDisk(t, 1), map[atoll.SegmentID]state{}
	for i := range segments {
		id := sealedSeg(i)
		all[id] = state{id: id, flags: exists | sealed, epoch: 1, size: atoll.SegmentBlocks, length: atoll.SegmentBlocks - 64}
	}
	for i := range unsealed {
		id := testSeg(i + 1)
		all[id] = state{id: id, flags: exists | prewritten, epoch: 1, size: atoll.SegmentBlocks}
		f, err := d.Create(segmentPath(id))
		must(t, err)
		must(t, f.Truncate(slotBytes))
		must(t, f.Close())
	}
	l, err := newStateLog(d, loadedStates{all: all})
	must(t, err)
	must(t, l.close(clean))
	d.Before = func(op host.Op, _ string, _, n int64) error {
		switch op {
		case host.OpSpace:
		case host.OpRead, host.OpWrite:
			time.Sleep(seekTime + time.Duration(n)*time.Second/bytesPerSecond)
		case host.OpSync, host.OpSyncDir:
			time.Sleep(seekTime + flushTime)
		default: // It reads a block of the directory and an inode.
			time.Sleep(2 * seekTime)
		}
		return nil
	}
	return &hardDisk{d, segments}
}

func (d *hardDisk) Names(dir string, fn func(string) error) error {
	for i := range d.sealed {
		if i%namesPerBlock == 0 {
			time.Sleep(seekTime)
		}
		if err := fn(path.Base(segmentPath(sealedSeg(i)))); err != nil {
			return err
		}
	}
	return d.Disk.Names(dir, fn)
}

// cpuOf returns the processor time that the process takes during fn.
func cpuOf(fn func()) time.Duration {
	var before, after syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &before)
	fn()
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &after)
	return time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
}

// heapOf stops and clears the nodes, and returns the memory that this frees.
func heapOf(nodes []*Node) int {
	heap := func() int {
		runtime.GC()
		runtime.GC() // Pools keep their contents for one round.
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	var disks []host.FS
	for _, n := range nodes {
		n.Abort()
		disks = append(disks, n.fs)
	}
	with := heap()
	for _, n := range nodes {
		*n = Node{}
	}
	defer runtime.KeepAlive(disks)
	return with - heap()
}

// openHardDisks opens four disks in parallel, and returns the time on the disks and on the processor.
func openHardDisks(t *testing.T, segments, unsealed int, clean bool) (nodes []*Node, waited, cpu time.Duration) {
	nodes = make([]*Node, 4)
	var disks []*hardDisk
	for range nodes {
		disks = append(disks, newHardDisk(t, segments, unsealed, clean))
	}
	began, errs := time.Now(), make([]error, len(nodes))
	cpu = cpuOf(func() {
		var all sync.WaitGroup
		for i, d := range disks {
			o := Options{FS: d, NoPrewrite: true}
			if !tiertest.FullSize() {
				o.MaxListed, o.MaxLoaded = 100, 100
			}
			all.Go(func() { nodes[i], errs[i] = Open(o) })
		}
		all.Wait()
	})
	for _, err := range errs {
		must(t, err)
	}
	return nodes, time.Since(began), cpu
}

// eachPage lists a node, and returns the processor time of each page.
func eachPage(t *testing.T, n *Node) (times []time.Duration) {
	for after, more := (atoll.SegmentID{}), true; more; {
		times = append(times, cpuOf(func() {
			page, err := n.List(bg(), after, 1000)
			must(t, err)
			more = len(page) > 0
			if more {
				after = page[len(page)-1].Seg
			}
		}))
	}
	return times
}

func TestGrowthFourFullDisks(t *testing.T) {
	var waited [2]time.Duration
	var heap [2]int
	sizes := growthSizes()
	for i, size := range sizes {
		synctest.Test(t, func(t *testing.T) {
			nodes, disk, cpu := openHardDisks(t, size, 0, true)
			time.Sleep(time.Minute)
			for _, n := range nodes {
				for i := range size { // A scrub uses each segment.
					segOf(t, n, sealedSeg(i))
					if i%10_000 == 0 {
						time.Sleep(trimPause)
					}
				}
			}
			time.Sleep(2 * trimPause)
			if size == fullDisk {
				reportStart(t, "4 full hard disks: start", disk, cpu)
				reportIdle(t, nodes)
			}
			waited[i], heap[i] = disk, heapOf(nodes)
		})
	}
	more := sizes[1] - sizes[0]
	wait, bytes := (waited[1]-waited[0])/time.Duration(more), (heap[1]-heap[0])/(4*more)
	if wait > 10*time.Second/fullDisk || bytes > 100 {
		t.Errorf("each segment adds %v to the start, and %d bytes", wait, bytes)
	}
	if tiertest.FullSize() {
		tiertest.Figure(t, "4 full hard disks: memory", fmt.Sprintf("%d MiB", heap[1]>>20), "within 672 MiB")
		synctest.Test(t, func(t *testing.T) {
			nodes, disk, cpu := openHardDisks(t, fullDisk, 16, false)
			reportStart(t, "4 full hard disks: crash, 64 unsealed", disk, cpu)
			for _, n := range nodes {
				n.Abort()
			}
		})
	}
}

func reportStart(t *testing.T, work string, disk, cpu time.Duration) {
	tiertest.Figure(t, work, fmt.Sprintf("%.1f s + %.1f s CPU", disk.Seconds(), cpu.Seconds()), "30 s")
	if disk > 20*time.Second {
		t.Errorf("the start waits %v for the disks", disk)
	}
}

// reportIdle does what an idle server does with its nodes. It reports each second, Go collects
// garbage every two minutes, and the primaries list their segments every three.
func reportIdle(t *testing.T, nodes []*Node) {
	const seconds = 360
	var pages []time.Duration
	cpu := cpuOf(func() {
		for i := range seconds {
			time.Sleep(time.Second)
			if i%120 == 0 {
				runtime.GC()
			}
			for _, n := range nodes {
				wantCounts(t, n, fullDisk, 0)
				if i%180 == 0 {
					pages = append(pages, eachPage(t, n)...)
				}
			}
		}
	})
	tiertest.Figure(t, "4 full hard disks: idle nodes", fmt.Sprintf("%.2f %% of a core", 100*cpu.Seconds()/seconds), "under 2 %")
	slices.Sort(pages)
	tiertest.Figure(t, "4 full hard disks: lock of a listing", fmt.Sprintf("p99 %.2f ms", 1000*pages[len(pages)*99/100].Seconds()), "5 ms")
}
