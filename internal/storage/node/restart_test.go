package node

import (
	"bytes"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// A killed process leaves a batch that it wrote and did not flush. Once the next process
// has vouched for it, a power cut must not take it away.
func TestUnflushedTailAfterKill(t *testing.T) {
	disk, id := hosttest.NewDisk(1), testSeg(1)
	must(t, Format(disk, Identity{Cluster: testCluster, Node: 1}))
	n := openNode(t, disk)
	must(t, n.Create(bg(), id, 1, atoll.SegmentBlocks))
	n.Abort()
	a := newWriter(id, 1).batch(1)
	defer a.Vec.Release()
	f, err := disk.Open(segmentPath(id))
	must(t, err)
	_, err = f.WriteAt(bytes.Join(a.Vec.Slices(), nil), 0)
	must(t, err)
	must(t, f.Close())

	vouched, err := openNode(t, disk).Fence(bg(), id, 2)
	must(t, err)
	after, err := openNode(t, disk.CrashKeep(func(int) bool { return false })).Fence(bg(), id, 3)
	must(t, err)
	if vouched.Length != 2 || after.Length != 2 {
		t.Errorf("the node vouched for %d blocks and has %d after a power cut, want 2", vouched.Length, after.Length)
	}
}

// A killed process leaves a file that it created, and whose directory it did not sync. The next process
// takes that file for the segment, so a power cut must not take it away.
func TestUnsyncedFileAfterKill(t *testing.T) {
	disk, id := hosttest.NewDisk(1), testSeg(1)
	must(t, Format(disk, Identity{Cluster: testCluster, Node: 1}))
	openNode(t, disk).Abort()
	f, err := disk.Create(segmentPath(id))
	must(t, err)
	must(t, f.Close())

	n := openNode(t, disk)
	must(t, n.Create(bg(), id, 1, atoll.SegmentBlocks))
	a := newWriter(id, 1).batch(1)
	defer a.Vec.Release()
	must(t, n.Extend(bg(), id, 1, 0, bytes.Join(a.Vec.Slices(), nil)))
	after, err := openNode(t, disk.CrashKeep(func(int) bool { return false })).Fence(bg(), id, 2)
	must(t, err)
	if after.Length != 2 {
		t.Errorf("the node acknowledged 2 blocks, and has %d after a power cut (%v)", after.Length, after.Grade)
	}
}

// A disk that is too full to sync its directories gives up its ballast, and opens.
func TestOpenWithoutSpaceForSync(t *testing.T) {
	disk := hosttest.NewDisk(1)
	must(t, Format(disk, Identity{Cluster: testCluster, Node: 1}))
	f, err := disk.Create(ballastFile)
	must(t, err)
	must(t, f.Close())

	full := host.NewFault(disk)
	full.Inject(host.Rule{Ops: host.OpSyncDir, Path: segmentsDir, Times: 1, Err: atoll.ErrNoSpace})
	openNode(t, full).Abort()
	if files, err := disk.List(slotsDir); err != nil || len(files) > 0 {
		t.Errorf("the disk still sets %v aside: %v", files, err)
	}
}
