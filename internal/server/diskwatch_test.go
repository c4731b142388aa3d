package server

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// ownDisks is a configuration with three --disk directories, which do not exist yet.
func ownDisks(t *testing.T) *Config {
	dir := testDir(t)
	return testConfig(t, filepath.Join(dir, "data"), "--disk", filepath.Join(dir, "a"), "--disk", filepath.Join(dir, "b"), "--disk", filepath.Join(dir, "c"))
}

// moveDir stands for a mount or an unmount: it replaces to, if that is empty, by from.
func moveDir(t *testing.T, from, to string) {
	t.Helper()
	_ = os.Remove(to)
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

func wantUntouched(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if names, _ := os.ReadDir(path); len(names) > 0 {
			t.Fatalf("%s was formatted: it has %v", path, names)
		}
	}
}

func nodeIsUp(s *Server, id atoll.NodeID) bool { return s.cat.State().Nodes[id].Up }

// A server whose disks are not mounted formats nothing, also without a history of its
// disks or with other paths, and serves the disks as soon as they are there.
func TestUnmountedDisksAreNotFormatted(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testUnmountedDisksAreNotFormatted)
}

func testUnmountedDisksAreNotFormatted(t *testing.T) {
	cfg := ownDisks(t)
	s := start(t, cfg, Options{})
	create(t, s, "v", "writethrough")
	dev := open(t, s, "v")
	fill(t, dev, 4, true)
	export.Release(dev)
	mustStop(t, s)
	for _, path := range cfg.Disks {
		moveDir(t, path, path+".away")
	}
	if err := os.Mkdir(cfg.Disks[0], 0o700); err != nil {
		t.Fatal(err)
	}

	forgotten := testConfig(t, cfg.Data, "--listen", cfg.Listen) // This configuration has no --disk.
	s = start(t, forgotten, Options{})
	wantUntouched(t, forgotten.disks()...)
	mustStop(t, s)

	if err := os.Remove(filepath.Join(cfg.Data, disks.DiskHistoryFile)); err != nil {
		t.Fatal(err)
	}
	s = start(t, cfg, Options{})
	wantUntouched(t, cfg.Disks...)
	if got := s.disks.Problems(s.cat.State(), "h"); len(got) != 3 || len(s.cat.State().Nodes) != 3 {
		t.Fatalf("%d nodes, problems %v", len(s.cat.State().Nodes), got)
	}
	for _, path := range cfg.Disks {
		moveDir(t, path+".away", path)
	}
	eventually(t, "all nodes are up", func() bool { return len(s.disks.Local()) == 3 && len(s.disks.Missing()) == 0 })
	dev = open(t, s, "v")
	defer export.Release(dev)
	verify(t, dev, 4)
}

// A directory that vanishes under a running server takes its node down. It is formatted
// only on request, even after its node was removed.
func TestVanishedDiskIsReplacedOnRequest(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testVanishedDiskIsReplacedOnRequest)
}

func testVanishedDiskIsReplacedOnRequest(t *testing.T) {
	cfg := ownDisks(t)
	s := start(t, cfg, Options{})
	eventually(t, "the directory is removed", func() bool { return os.RemoveAll(cfg.Disks[2]) == nil }) // The node creates files meanwhile.
	eventually(t, "node 3 is down", func() bool { return !nodeIsUp(s, 3) })
	if _, err := s.control.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: 3, State: "removed"}); err != nil {
		t.Fatal(err)
	}
	mustStop(t, s)
	if err := os.MkdirAll(cfg.Disks[2], 0o700); err != nil {
		t.Fatal(err)
	}

	s = start(t, cfg, Options{})
	wantUntouched(t, cfg.Disks[2])
	n, err := s.control.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{Path: cfg.Disks[2]})
	if err != nil || n.Id != 4 || len(s.disks.Missing()) != 0 || len(s.home.AddedDisks()) != 0 {
		t.Fatalf("node %v, error %v, missing %v, added %v", n, err, s.disks.Missing(), s.home.AddedDisks())
	}
}

// A disk that is missing at the first start with a history is not formatted later either,
// when its node has been removed.
func TestMissingDiskWithoutHistoryStaysUnformatted(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testMissingDiskWithoutHistoryStaysUnformatted)
}

func testMissingDiskWithoutHistoryStaysUnformatted(t *testing.T) {
	cfg := ownDisks(t)
	s := start(t, cfg, Options{})
	lost := s.disks.History.Nodes[cfg.Disks[2]]
	mustStop(t, s)
	moveDir(t, cfg.Disks[2], cfg.Disks[2]+".away")
	if err := os.Remove(filepath.Join(cfg.Data, disks.DiskHistoryFile)); err != nil {
		t.Fatal(err)
	}
	s = start(t, cfg, Options{})
	eventually(t, "the node is removed", func() bool {
		_, err := s.control.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: uint32(lost), State: "removed"})
		return err == nil
	})
	mustStop(t, s)
	defer mustStop(t, start(t, cfg, Options{}))
	wantUntouched(t, cfg.Disks[2])
}
