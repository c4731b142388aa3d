package server

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// segmentFiles returns the contents of the segment files on some disks, by path.
func segmentFiles(t *testing.T, disks []string) map[string]string {
	files := map[string]string{}
	for _, disk := range disks {
		names, err := filepath.Glob(disk + "/segments/*")
		clienttest.NoError(t, err)
		for _, name := range names {
			p, err := os.ReadFile(name)
			clienttest.NoError(t, err)
			files[name] = string(bytes.TrimRight(p, "\x00"))
		}
	}
	return files
}

// countWithBlock counts the files that have a block full of one byte.
func countWithBlock(files map[string]string, mark byte) (n int) {
	for _, text := range files {
		if bytes.Contains([]byte(text), bytes.Repeat([]byte{mark}, atoll.BlockSize)) {
			n++
		}
	}
	return n
}

// Three nodes replace those of a backup, take a newer write, and come up only after the operator has resumed deletion.
func TestMissedNodesKeepNewerData(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testMissedNodesKeepNewerData)
}

func testMissedNodesKeepNewerData(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	cfg.EvictAfter = time.Hour
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	write := func(mark byte) {
		dev := open(t, s, "disk")
		defer export.Release(dev)
		clienttest.Put(t, dev, 0, atoll.BlockSize, mark)
		clienttest.NoError(t, dev.Flush(ctx))
	}
	createWithByte(t, s, "disk", 1)
	backup := backUp(t, s)
	var late []string
	for id := range uint32(3) {
		late = append(late, testDir(t)+"/disk")
		clienttest.NoError(t, os.Mkdir(late[id], 0o700))
		replacement, err := s.control.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: late[id], Standby: true})
		ok(nil, err)
		ok(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: id + 1, State: "draining", Heir: replacement.Id}))
	}
	drainFirstNodes(t, s)
	write(2)
	lists := rosters(t, s, 6)
	mustStop(t, s)
	removeFiles(t, lists) // Disks have none below format level 7.
	newer := segmentFiles(t, late)
	move := func(from, to string) {
		for _, disk := range late {
			clienttest.NoError(t, os.Rename(disk+from, disk+to))
		}
	}

	move("", ".away")
	r.refill(backup)
	cfg.EvictAfter = time.Second
	s = r.start(cfg)
	awaitReconciled(t, s)
	ok(s.control.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{}))
	h, release := clienttest.Hold(t, s, "disk")
	for range 520 { // The segment table forgets a run of 512 dropped segments, and any of these numbers is then a leftover.
		write(3)
		clienttest.NoError(t, h.Medium().Roll(ctx, catalog.Hot))
	}
	for range 2 {
		clienttest.NoError(t, h.Volume().Repack(ctx, h.Medium()))
		time.Sleep(virtualtest.Limit(time.Minute, 0))
		write(3)
		clienttest.NoError(t, h.Volume().Checkpoint(ctx))
	}
	move(".away", "")
	for range 2 { // The refusal outlasts a restart.
		time.Sleep(virtualtest.Limit(2*time.Minute, 2*time.Second))
		if now := segmentFiles(t, late); countWithBlock(newer, 2) == 0 || !maps.Equal(now, newer) {
			t.Fatalf("the late disks have changed: %d of their segments had the newer write, and %d have it", countWithBlock(newer, 2), countWithBlock(now, 2))
		}
		eventually(t, "status names the disks", func() bool { return len(problemsWithCode(s, "disk-diverged")) == 3 })
		wantReported(t, s, "disk-diverged", "repeat the restore", "atoll node replace 4")
		release()
		mustStop(t, s)
		s = r.start(cfg)
		_, release = clienttest.Hold(t, s, "disk")
	}
	release()
	wantFirstByte(t, s, "disk", 3)

	for i, disk := range late { // The operator discards the newer data.
		clienttest.NoError(t, errors.Join(os.RemoveAll(disk), os.Mkdir(disk, 0o700)))
		replacement, err := s.control.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: disk, Standby: true})
		ok(nil, err)
		ok(s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: uint32(4 + i), State: "draining", Heir: replacement.Id, Remove: true}))
	}
	eventually(t, "the nodes are replaced", func() bool {
		return s.cat.State().Nodes[6].State == catalog.NodeRemoved && s.monitor.Health().Grade == controller.Healthy
	})
}
