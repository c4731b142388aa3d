package node

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// tombstone returns the i-th of many, whose ids descend.
func tombstone(i int) state {
	return state{id: atoll.SegmentID{Medium: atoll.MediumID(1<<30 - i), Ordinal: 1, Copyset: 3}, flags: deleted, epoch: 1}
}

// recordDeletions adds tombstones in full blocks.
func recordDeletions(t *testing.T, n *Node, from, count int) {
	for i := range count {
		must(t, n.states.put(tombstone(from+i), i%statesPer == 0 || i == count-1))
	}
}

// writeUnforgotten writes the states file of a release that kept every tombstone.
func writeUnforgotten(t *testing.T, d host.FS, count int) {
	list := make([]state, count)
	for i := range list {
		list[i] = tombstone(i)
	}
	l := &stateLog{fs: d, gen: 2}
	must(t, l.replace(list))
	must(t, l.resizeSpare())
	must(t, l.file.Close())
}

func TestGrowthDeletedSegments(t *testing.T) {
	tiertest.Standard(t)
	sizes := []int{6000, 60_000}
	if tiertest.FullSize() {
		sizes = []int{3_000_000}
	}
	for _, size := range sizes {
		for _, how := range []string{"running", "upgraded"} {
			synctest.Test(t, func(t *testing.T) {
				d := memDisk(t, 1)
				if how == "upgraded" {
					writeUnforgotten(t, d, size)
				}
				n, err := Open(Options{FS: d, NoPrewrite: true})
				must(t, err)
				if how == "running" {
					recordDeletions(t, n, 0, size)
				}
				heap := heapOf([]*Node{n})
				total, free, err := d.Space()
				must(t, err)
				if heap > 1<<20 || total-free > 2<<20 {
					t.Errorf("%s, %d deletions: %d bytes of memory, %d on disk", how, size, heap, total-free)
				}
				cpu := cpuOf(func() { n = openNode(t, d) })
				wantErr(t, n.Create(bg(), tombstone(size-keptTombstones).id, 1, 64), atoll.ErrFenced)
				tiertest.Figure(t, fmt.Sprintf("node after %d deletions, %s", size, how), fmt.Sprintf("%d KiB, start %d ms", heap>>10, cpu.Milliseconds()), "as a new one")
			})
		}
	}
}

func TestWhatIsNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d)
		uncreated, stuck, removed, live := testSeg(1), testSeg(2), testSeg(3), testSeg(4)
		_, err := n.Fence(bg(), uncreated, 2)
		must(t, err)
		must(t, n.Delete(bg(), uncreated, 2))
		must(t, n.Delete(bg(), live, 1))
		for _, id := range []atoll.SegmentID{stuck, removed, live} {
			must(t, n.Create(bg(), id, 2, 64))
		}
		d.Inject(host.Rule{Ops: host.OpRemove, Err: atoll.ErrIO})
		wantErr(t, n.Delete(bg(), stuck, 2), atoll.ErrIO)
		d.Heal()
		must(t, n.Delete(bg(), removed, 2))
		recordDeletions(t, n, 0, 3*keptTombstones)
		if n.FencedAt(removed) != 0 {
			t.Error("an old tombstone is kept")
		}
		for range 2 { // The first start removes the stuck file, and forgets it.
			n.Abort()
			d = d.Crash(nil, hosttest.LoseUnsynced)
			n = openNode(t, d)
			wantListed(t, n, live)
			wantErr(t, n.Create(bg(), uncreated, 1, 64), atoll.ErrFenced)
			wantErr(t, n.Create(bg(), live, 1, 64), atoll.ErrFenced)
		}
		must(t, n.Create(bg(), removed, 1, 64)) // Repair may bring any old ordinal.
	})
}
