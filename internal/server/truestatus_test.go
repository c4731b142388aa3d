package server

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Segment files that were deleted while a server was down count as missing from its start, and come back unasked.
func TestDeletedSegmentFilesAreRepaired(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testDeletedSegmentFilesAreRepaired)
}

func testDeletedSegmentFilesAreRepaired(t *testing.T) {
	cfg := ownDisks(t)
	s := start(t, cfg, Options{})
	create(t, s, "vm", "writethrough")
	writeAndClose(t, s, "vm")
	mustStop(t, s)
	files := func(disk int) []string {
		names, _ := filepath.Glob(filepath.Join(cfg.Disks[disk], node.SegmentsDir, "*"))
		return names
	}
	for _, name := range slices.Concat(files(1), files(2)) {
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
	}

	s = start(t, cfg, Options{})
	defer mustStop(t, s)
	needed := slices.DeleteFunc(files(0), func(name string) bool { // Nobody repairs a segment that was prepared and never used.
		info, err := os.Stat(name)
		return err == nil && info.Size() < 16<<10
	})
	whole := func() bool { return len(needed) > 0 && len(files(1)) == len(needed) && len(files(2)) == len(needed) }
	if !listsProblem(s, "node-incomplete") && !whole() {
		t.Errorf("two of three replicas are missing, and status says %+v", s.monitor.Health())
	}
	eventually(t, "the replicas are back", func() bool { return whole() && !listsProblem(s, "node-incomplete") })
	r, err := s.control.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "vm", ReadAll: true})
	if err != nil || r.DamagedBytes > 0 || len(r.Problems)+len(r.Unchecked) > 0 {
		t.Errorf("a check after the repair: %v, %v", r, err)
	}
}

func TestStatusNamesWhatIsSaturated(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testStatusNamesWhatIsSaturated)
}

func testStatusNamesWhatIsSaturated(t *testing.T) {
	var queue atomic.Int64
	cfg, ctx := ownDisks(t), t.Context()
	s := start(t, cfg, Options{Demo: true, Machine: Machine{Yield: func() { time.Sleep(time.Duration(queue.Load())) }}})
	defer mustStop(t, s)
	create(t, s, "vm", "writethrough")
	dev := open(t, s, "vm")
	defer export.Release(dev)
	put(t, dev, 0, 4096, 1)
	inject := func(fault string) {
		for id := range atoll.NodeID(3) {
			if _, err := s.control.Demo.Inject(ctx, &atollv1.InjectRequest{Node: uint32(id + 1), Fault: fault, Delay: durationpb.New(1100 * time.Millisecond)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	says := func(text string) bool {
		h := s.monitor.Health()
		return strings.Contains(strings.Join(slices.Concat(h.Reasons, h.Notes), "\n"), text)
	}
	inject("slow")
	eventually(t, "status names the disks", func() bool {
		put(t, dev, 0, 4096, 2)
		return listsProblem(s, "disk-saturated") && says(cfg.Disks[1])
	})
	if !strings.Contains(get(t, s, "/metrics"), `atoll_problems{code="disk-saturated",severity="degraded"} 1`) {
		t.Error("the metrics do not show it")
	}
	inject("revive")
	eventually(t, "the disks have recovered", func() bool { return !listsProblem(s, "disk-saturated") })
	queue.Store(int64(200 * time.Millisecond))
	eventually(t, "status names the processor", func() bool { return says("the processor of server " + s.session().Process().Host) })
}

// A change that could not be repeated in a closed medium's log gets there once its nodes are back.
func TestLogRecordIsRetried(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLogRecordIsRetried)
}

func testLogRecordIsRetried(t *testing.T) {
	s, ctx := start(t, ownDisks(t), Options{Demo: true}), t.Context()
	defer mustStop(t, s)
	inject := func(fault string) {
		if _, err := s.control.Demo.Inject(ctx, &atollv1.InjectRequest{Node: 3, Fault: fault}); err != nil {
			t.Fatal(err)
		}
	}
	create(t, s, "old", "writethrough")
	rec := writeAndClose(t, s, "old")
	inject("kill")
	if _, err := client(t, s).Names.Rename(ctx, &atollv1.RenameRequest{From: "old", To: "new"}); err != nil {
		t.Fatal(err)
	}
	inject("revive")
	eventually(t, "the log has the new name", func() bool {
		copies, _ := s.nodes.List(ctx, rec.ID)
		found, err := medium.Find(ctx, s.nodes, rec.ID, 0, copies)
		return err == nil && found.Record != nil && found.Record.Name == "new"
	})
}
