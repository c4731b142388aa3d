package server

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A drain that meets data without an intact replica names the medium, and ends once that is deleted.
func TestStalledDrainSaysWhy(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testStalledDrainSaysWhy)
}

func testStalledDrainSaysWhy(t *testing.T) {
	cfg, ctx := ownDisks(t), t.Context()
	cfg.TrashKeep = 0
	s := start(t, cfg, Options{})
	create(t, s, "broken", "writethrough")
	dev := open(t, s, "broken")
	put(t, dev, 0, 4096, 7)
	export.Release(dev)
	mustStop(t, s)
	for _, path := range cfg.Disks {
		hurt(t, path)
	}

	s = start(t, cfg, Options{})
	defer mustStop(t, s)
	if _, err := s.control.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: testDir(t)}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: 1, State: "draining"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "status names the cause", func() bool {
		return strings.Contains(strings.Join(s.monitor.Health().Reasons, "\n"), `) cannot copy "broken": no node that is up has an intact replica`)
	})
	if _, err := s.control.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "broken"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the drain ends", func() bool {
		sets, moves := memberOf(s, 1)
		return sets+moves == 0 && !listsProblem(s, "repair-stalled")
	})
}
