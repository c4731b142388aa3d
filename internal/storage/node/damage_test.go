package node

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

func wantDamaged(t *testing.T, n *Node, ids ...atoll.SegmentID) {
	t.Helper()
	if got := n.Damaged(); !slices.Equal(got, ids) {
		t.Fatalf("these replicas count as damaged: %v; want %v", got, ids)
	}
}

// zeroBlock overwrites one block of a segment's file.
func zeroBlock(t *testing.T, fs host.FS, id atoll.SegmentID, b atoll.BlockNo) {
	t.Helper()
	f, err := fs.Open(segmentPath(id))
	must(t, err)
	buf := host.Alloc(atoll.BlockSize)
	defer buf.Release()
	clear(buf.Bytes())
	must(t, f.WriteVec([][]byte{buf.Bytes()}, b.Bytes(), true))
	must(t, f.Close())
}

func failRead(t *testing.T, n *Node, id atoll.SegmentID) {
	t.Helper()
	buf := host.Alloc(atoll.BlockSize)
	defer buf.Release()
	if n.Read(bg(), id, 1, buf.Bytes()) == nil {
		t.Fatal("a lost block was read")
	}
}

func TestDamageCountsWhateverFindsIt(t *testing.T) {
	for name, find := range map[string]func(*testing.T, *restarted){
		"the start": func(t *testing.T, r *restarted) {
			must(t, r.Close())
			must(t, r.disk.Remove(segmentPath(r.id)))
			r.Node = openNode(t, r.disk)
		},
		"a read of a bad block": func(t *testing.T, r *restarted) {
			zeroBlock(t, r.disk, r.id, 1)
			failRead(t, r.Node, r.id)
		},
		"a read that the disk fails": func(t *testing.T, r *restarted) {
			r.wantWhole(t)
			r.disk.Inject(host.Rule{Ops: host.OpRead, Err: atoll.ErrIO})
			failRead(t, r.Node, r.id)
		},
		"a read of a file that has vanished": func(t *testing.T, r *restarted) {
			_, err := r.Fence(bg(), r.id, restartedEpoch) // It checks the footer.
			must(t, err)
			must(t, r.disk.Remove(segmentPath(r.id)))
			failRead(t, r.Node, r.id)
		},
		"a scrub": func(t *testing.T, r *restarted) {
			zeroBlock(t, r.disk, r.id, 1)
			_, err := r.Verify(bg(), r.id)
			must(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := restart(t)
				wantDamaged(t, r.Node)
				find(t, r)
				wantDamaged(t, r.Node, r.id)
				must(t, r.Delete(bg(), r.id, restartedEpoch))
				wantDamaged(t, r.Node)
			})
		})
	}
}

func TestSealKeepsTheMarkOfDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, id := memDisk(t, 1), testSeg(1)
		n := openNode(t, disk)
		must(t, n.Create(bg(), id, 1, 8))
		must(t, newWriter(id, 1).append(n, 1))
		zeroBlock(t, disk, id, 1)
		failRead(t, n, id)
		must(t, n.Seal(bg(), id, 1, 2))
		wantDamaged(t, n, id)
		must(t, n.Repair(bg(), id, 1, block(id, 1)))
		_, err := n.Verify(bg(), id)
		must(t, err)
		wantDamaged(t, n)
	})
}

func TestReplicaCountsAsDamagedUntilItIsRefilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := restart(t)
		must(t, r.Close())
		must(t, r.disk.Remove(segmentPath(r.id)))
		n := openNode(t, r.disk)
		must(t, n.Create(bg(), r.id, restartedEpoch, 4))
		_, err := n.Verify(bg(), r.id)
		must(t, err)
		wantDamaged(t, n, r.id)
		must(t, n.Close())
		n = openNode(t, r.disk)
		wantDamaged(t, n, r.id)
		must(t, newWriter(r.id, restartedEpoch).append(n, 1))
		must(t, n.Seal(bg(), r.id, restartedEpoch, 2))
		wantDamaged(t, n)
	})
}
