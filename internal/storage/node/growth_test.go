package node

import (
	"path"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// fullDisk is the number of segments on a hard disk of 20 TB.
const fullDisk = 300_000

// growthSizes returns N and 10 N segments.
func growthSizes() [2]int {
	if tiertest.FullSize() {
		return [2]int{fullDisk / 10, fullDisk}
	}
	return [2]int{300, 3000}
}

// agedDisk has the states of many full, sealed segments. Their files are empty.
type agedDisk struct {
	*hosttest.Disk
	inodes atomic.Int64 // inodes counts the segment files that were opened or examined.
}

func newAgedDisk(t testing.TB, segments int, clean bool) *agedDisk {
	d := memDisk(t, 1)
	all := map[atoll.SegmentID]state{}
	for i := range segments {
		id := testSeg(i + 1)
		all[id] = state{id: id, flags: exists | sealed, epoch: 1, size: atoll.SegmentBlocks, length: atoll.SegmentBlocks - 64}
		f, err := d.Create(segmentPath(id))
		must(t, err)
		must(t, f.Close())
	}
	must(t, d.SyncDir(segmentsDir))
	l, err := newStateLog(d, loadedStates{all: all})
	must(t, err)
	must(t, l.close(clean))
	return &agedDisk{Disk: d}
}

func (d *agedDisk) Open(name string) (host.File, error) {
	if path.Dir(name) == segmentsDir {
		d.inodes.Add(1)
	}
	return d.Disk.Open(name)
}

func (d *agedDisk) List(dir string) ([]host.DirEntry, error) {
	list, err := d.Disk.List(dir)
	if dir == segmentsDir {
		d.inodes.Add(int64(len(list)))
	}
	return list, err
}

func segOf(t testing.TB, n *Node, id atoll.SegmentID) *seg {
	t.Helper()
	s, err := n.lookup(id)
	must(t, err)
	return s
}

func allocatedBy(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestListAfterChangeDoesNotGrow(t *testing.T) {
	for _, size := range growthSizes() {
		n := openNode(t, newAgedDisk(t, size, true))
		fewest := ^uint64(0) // The node's goroutines allocate too.
		for i := 1; i <= 5; i++ {
			must(t, n.Delete(bg(), testSeg(i), 1))
			fewest = min(fewest, allocatedBy(func() {
				list, err := n.List(bg(), atoll.SegmentID{}, 1)
				if err != nil || len(list) != 1 || list[0].Seg != testSeg(i+1) {
					t.Errorf("after %d deletions: %v, %v", i, list, err)
				}
			}))
		}
		if fewest > 1024 {
			t.Errorf("listing one of %d segments allocates %d bytes", size, fewest)
		}
	}
}

// A walk over the sealed segments would wait for the one that the test has locked.
func TestReportVisitsNoSealedSegment(t *testing.T) {
	n := openNode(t, newAgedDisk(t, 10, true))
	s := segOf(t, n, testSeg(5))
	s.mu.Lock()
	rescue := time.AfterFunc(20*time.Second, s.mu.Unlock)
	wantCounts(t, n, 10, 0)
	n.unwritten()
	if !rescue.Stop() {
		t.Fatal("the report waited for a sealed segment")
	}
	s.mu.Unlock()
}

func wantCounts(t *testing.T, n *Node, all, open int) {
	t.Helper()
	st, err := n.Stat(bg())
	if err != nil || st.Segments != all || st.Open != open {
		t.Errorf("%d segments, %d open, %v; want %d and %d", st.Segments, st.Open, err, all, open)
	}
}

func TestSegmentCounts(t *testing.T) {
	d := newAgedDisk(t, 3, true)
	must(t, d.Remove(segmentPath(testSeg(1))))
	n := openNode(t, d)
	for _, i := range []int{1, 4, 5, 6} {
		must(t, n.Create(bg(), testSeg(i), 1, 64))
	}
	wantCounts(t, n, 6, 4)
	must(t, newWriter(testSeg(4), 1).append(n, 1))
	must(t, n.Seal(bg(), testSeg(4), 1, 2))
	wantCounts(t, n, 6, 3)
	n.Abort()
	n = openNode(t, d)
	wantCounts(t, n, 6, 3)
	must(t, n.Delete(bg(), testSeg(2), 1))
	must(t, n.Evict(bg(), testSeg(5)))
	wantCounts(t, n, 4, 2)
}

func BenchmarkReportOfFullDisk(b *testing.B) {
	n := openNode(b, newAgedDisk(b, fullDisk, true))
	for b.Loop() {
		_, err := n.Stat(bg())
		must(b, err)
	}
}
