package node

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

func listLater(o *Options) { o.MaxListed = 1 }

func TestListingAfterOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d)
		ids := writeSegments(t, n, 9)
		gone, lost, fenced, adopted, reused := ids[0], ids[1], ids[2], ids[3], ids[4]
		must(t, n.Close())
		must(t, d.Remove(segmentPath(lost)))
		loaded, err := readStates(d)
		must(t, err)
		delete(loaded.all, fenced)
		delete(loaded.all, adopted)
		loaded.all[gone] = state{id: gone, flags: deleted, epoch: 1}
		loaded.all[reused] = state{id: reused, flags: deleted, epoch: 1}
		l, err := newStateLog(d, loaded)
		must(t, err)
		must(t, l.close(false))

		d.Inject(host.Rule{Ops: host.OpList, Path: segmentsDir, Err: atoll.ErrIO})
		n = openNode(t, d, listLater)
		synctest.Wait()
		tail, err := n.Fence(bg(), fenced, 2)
		if err != nil || tail.Length != 2 {
			t.Errorf("a file without a state has the tail %+v, %v", tail, err)
		}
		must(t, n.Create(bg(), reused, 2, 4))
		old, err := readFile(d, segmentPath(reused))
		if err != nil || len(old) > 0 {
			t.Errorf("a new segment has %d bytes of a deleted one, %v", len(old), err)
		}
		recordDeletions(t, n, 0, 3*keptTombstones)

		d.Heal()
		time.Sleep(2 * listRetry)
		damaged := wantListed(t, n, ids[1:]...)
		if !slices.Equal(damaged, []atoll.SegmentID{lost}) || !n.states.listed.Load() {
			t.Errorf("damaged: %v; listed: %v", damaged, n.states.listed.Load())
		}
		wantCounts(t, n, 8, 2)
		checkBlocks(t, n, adopted, 2)
		_, err = readFile(d, segmentPath(gone))
		wantErr(t, err, atoll.ErrNotExist)
	})
}

// A file that is gone already is no error of the disk, although the listing has not missed it yet.
func TestDeleteLostFilesBeforeListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d)
		ids := writeSegments(t, n, maxDiskErrors+1)
		must(t, n.Close())
		for _, id := range ids[1:] {
			must(t, d.Remove(segmentPath(id)))
		}
		d.Inject(host.Rule{Ops: host.OpList, Path: segmentsDir, Err: atoll.ErrIO})
		n = openNode(t, d, listLater)
		for _, id := range ids[1:] {
			must(t, n.Delete(bg(), id, 1))
		}
		wantListed(t, n, ids[0])
		must(t, n.Create(bg(), ids[1], 2, 4))
	})
}

func TestStopEndsListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := openNode(t, newHardDisk(t, 20*namesPerBlock, 0, true), listLater)
		began := time.Now()
		n.Abort()
		if time.Since(began) > 5*seekTime {
			t.Errorf("the stop took %v", time.Since(began))
		}
	})
}
