package node

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// wantListed lists a node in pages of each size, and returns the damaged segments.
func wantListed(t *testing.T, n *Node, want ...atoll.SegmentID) (damaged []atoll.SegmentID) {
	t.Helper()
	for size := 1; size <= len(want)+1; size++ {
		got := []atoll.SegmentID{{}}
		for more := true; more; {
			page, err := n.List(bg(), got[len(got)-1], size)
			must(t, err)
			for _, c := range page {
				got = append(got, c.Seg)
				if c.Damaged && size == 1 {
					damaged = append(damaged, c.Seg)
				}
			}
			more = len(page) == size
		}
		if !slices.Equal(got[1:], want) {
			t.Errorf("pages of %d list %v, want %v", size, got[1:], want)
		}
	}
	return damaged
}

// writeSegments writes a batch to each of the first segments, and seals all but the third.
func writeSegments(t *testing.T, n *Node, count int) (ids []atoll.SegmentID) {
	for i := range count {
		id := testSeg(i + 1)
		must(t, n.Create(bg(), id, 1, 4))
		must(t, newWriter(id, 1).append(n, 1))
		if i != 2 {
			must(t, n.Seal(bg(), id, 1, 2))
		}
		ids = append(ids, id)
	}
	return ids
}

func TestUnloadingLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d, func(o *Options) { o.MaxLoaded = 1 })
		ids := writeSegments(t, n, 7)
		tail, err := n.Fence(bg(), ids[0], 5)
		must(t, err)
		first := segOf(t, n, ids[0])

		// Unloading runs during a read that finds damage, and during a deletion.
		f, err := d.Open(segmentPath(ids[4]))
		must(t, err)
		must(t, writeZeros(f, atoll.BlockSize, 2*atoll.BlockSize, nil))
		must(t, f.Close())
		d.Inject(host.Rule{Ops: host.OpRead | host.OpWrite, Delay: 2 * trimPause})
		wantErr(t, n.Read(bg(), ids[4], 1, make([]byte, atoll.BlockSize)), atoll.ErrCorrupt)
		must(t, n.Delete(bg(), ids[6], 1))
		d.Heal()
		time.Sleep(2 * trimPause)

		damaged := wantListed(t, n, ids[:6]...)
		wantCounts(t, n, 6, 1)
		if !slices.Equal(damaged, ids[4:5]) || segOf(t, n, ids[0]) == first {
			t.Errorf("damaged: %v; still loaded: %v", damaged, segOf(t, n, ids[0]) == first)
		}
		_, err = n.Fence(bg(), ids[0], 4)
		wantErr(t, err, atoll.ErrFenced)
		again, err := n.Fence(bg(), ids[0], 5)
		if err != nil || again != tail {
			t.Errorf("the tail is %+v, %v; want %+v", again, err, tail)
		}
		checkBlocks(t, n, ids[1], 2)
	})
}
