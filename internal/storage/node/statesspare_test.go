package node

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// Without a free block or a ballast, a node starts, fences and deletes. No power cut loses a fence.
func TestFencesNeedNoSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fill := func(d *hosttest.Disk) *hosttest.Disk {
			total, free, err := d.Space()
			must(t, err)
			d.SetSize(total - free)
			return d
		}
		d, id, fence := memDisk(t, 1), testSeg(1), atoll.Epoch(2)
		n := openNode(t, d)
		must(t, n.Create(bg(), id, fence, 64))
		crashed := map[*hosttest.Disk]atoll.Epoch{}
		rng := rand.New(rand.NewPCG(1, 1))
		d.OnSync(func(hosttest.SyncPoint) {
			if fence%statesTail < 4 { // The file is rewritten about now.
				crashed[d.Crash(nil, hosttest.LoseUnsynced)] = fence
				crashed[d.CrashKeep(func(int) bool { return rng.IntN(2) == 0 })] = fence
			}
		})
		for ; fence < 2*statesTail+8; fence++ {
			fill(d)
			_, err := n.Fence(bg(), id, fence+1)
			must(t, err)
		}
		d.OnSync(nil)
		must(t, n.Close())

		interrupted := false
		for d, fence := range crashed {
			_, err := readFile(d, statesFile)
			interrupted = interrupted || err != nil
			n := openNode(t, fill(d))
			if st, _ := n.states.get(id); st.epoch < fence || n.states.doubt {
				t.Fatalf("the fence is %v, want %v; doubt: %v", st.epoch, fence, n.states.doubt)
			}
			must(t, n.Delete(bg(), id, fence+1))
			must(t, n.Close())
		}
		if !interrupted {
			t.Error("no power cut came between the renames")
		}
	})
}

func TestFailedRewriteLeavesNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d)
		d.Inject(host.Rule{Ops: host.OpWrite, Path: statesNew, Err: atoll.ErrNoSpace})
		for fence := range atoll.Epoch(statesTail + 8) {
			_, err := n.Fence(bg(), testSeg(1), fence+2)
			must(t, err)
		}
		must(t, n.Close())
		if _, err := readFile(d, statesNew); !errors.Is(err, atoll.ErrNotExist) {
			t.Errorf("%s is left: %v", statesNew, err)
		}
	})
}
