package server

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A server starts, serves and stops whatever is in the place of a disk, and takes the disk back when it returns.
func TestStartWithBrokenDisk(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	foreign := ownDisks(t)
	mustStop(t, start(t, foreign, Options{}))
	cfg := ownDisks(t)
	s := start(t, cfg, Options{})
	create(t, s, "v", "writethrough")
	dev := open(t, s, "v")
	fill(t, dev, 4, true)
	export.Release(dev)
	mustStop(t, s)

	path := cfg.Disks[2]
	identity, segments := filepath.Join(path, node.IdentityFile), filepath.Join(path, node.SegmentsDir)
	garbage := func(file string) error { return os.WriteFile(file, []byte("garbage"), 0o600) }
	for _, c := range []struct {
		file, text string // put replaces file, and the problem has the text.
		put        func(file string) error
	}{
		{path, "cannot be opened", garbage},
		{identity, "cannot be opened", garbage},
		{segments, "does not start", garbage},
		{path, "belongs to cluster", func(file string) error { return os.Symlink(foreign.Disks[0], file) }},
		{path, "is served from", func(file string) error { return os.Symlink(cfg.Disks[0], file) }},
		{identity, "does not answer", func(file string) error { return syscall.Mkfifo(file, 0o600) }},
	} {
		away := filepath.Join(filepath.Dir(path), "away")
		moveDir(t, c.file, away)
		if err := c.put(c.file); err != nil {
			t.Fatal(err)
		}
		s = start(t, cfg, Options{})
		got := s.disks.Problems(s.cat.State(), "h")
		if len(got) != 1 || !strings.Contains(got[0].Text, c.text) || !strings.Contains(got[0].Fix, "atoll node replace 3 "+path) || nodeIsUp(s, 3) {
			t.Errorf("%s: %v", c.text, got)
		}
		dev = open(t, s, "v")
		verify(t, dev, 4)
		export.Release(dev)
		if c.text == "does not start" { // A retry that registered the node would put off its repair.
			eventually(t, "the node is noted as down", func() bool { return !s.cat.State().Nodes[3].Down.IsZero() })
			rev, first := s.cat.State().Nodes[3].Rev, s.disks.Missing()[path]
			eventually(t, "the disk is tried again", func() bool { return s.disks.Missing()[path] != first })
			if n := s.cat.State().Nodes[3]; n.Rev != rev {
				t.Errorf("the retry has changed the node: %+v", n)
			}
		}
		writer, _ := os.OpenFile(c.file, os.O_RDWR, 0) // Closing it ends the read that hangs.
		moveDir(t, away, c.file)
		_ = writer.Close()
		eventually(t, c.text+": the disk is back", func() bool { return nodeIsUp(s, 3) && len(s.disks.Missing()) == 0 })
		mustStop(t, s)
	}

	moveDir(t, cfg.Disks[0], path+".swap")
	moveDir(t, path, cfg.Disks[0])
	moveDir(t, path+".swap", path)
	s = start(t, cfg, Options{})
	if got := s.disks.List(); len(got) != 3 || got[0].Path != path {
		t.Errorf("after a swap of two disks: %v", got)
	}
	eventually(t, "a disk vanishes just before the stop", func() bool { return os.RemoveAll(path) == nil })
	mustStop(t, s)
}

// The leader removes drained nodes, their server releases the disks, and it starts with them still in place.
func TestStartWithRemovedDisks(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testStartWithRemovedDisks)
}

func testStartWithRemovedDisks(t *testing.T) {
	cfg := ownDisks(t)
	s := start(t, cfg, Options{})
	added := []string{testDir(t), testDir(t)}
	for _, path := range added {
		if _, err := s.control.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{Path: path}); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range []uint32{3, 5} {
		if _, err := s.control.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: id, State: "draining", Remove: true}); err != nil {
			t.Fatal(err)
		}
	}
	// A drain that is asked for again still ends in removal.
	_, _ = s.control.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: 3, State: "draining"}) // It may be removed already.
	eventually(t, "both disks are released", func() bool { return len(s.disks.List()) == 3 && slices.Equal(s.home.AddedDisks(), added[:1]) })
	mustStop(t, s)

	s = start(t, cfg, Options{})
	defer mustStop(t, s)
	got := s.disks.Problems(s.cat.State(), "h")
	if len(s.disks.List()) != 3 || len(got) != 1 || got[0].Severity != catalog.SeverityNote || !strings.Contains(got[0].Text, "node 3 was removed") {
		t.Errorf("disks %v, problems %v", s.disks.List(), got)
	}
}

// A server whose only configured disk was replaced, and then taken out of its settings, formats no default directories.
func TestStartWithoutTheReplacedDisk(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testStartWithoutTheReplacedDisk)
}

func testStartWithoutTheReplacedDisk(t *testing.T) {
	dir := testDir(t)
	data := filepath.Join(dir, "data")
	s := start(t, testConfig(t, data, "--disk", filepath.Join(dir, "a")), Options{})
	for range 3 { // With fewer, the leader may make a copyset that cannot spare the first node.
		if _, err := s.control.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{Path: testDir(t)}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.control.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: 1, State: "draining", Heir: 2, Remove: true}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the old disk is released", func() bool { return len(s.disks.List()) == 3 })
	mustStop(t, s)

	s = start(t, testConfig(t, data), Options{})
	defer mustStop(t, s)
	if got := s.disks.List(); len(got) != 3 || len(s.disks.Missing()) > 0 {
		t.Errorf("%d disks are served, and %v missing", len(got), s.disks.Missing())
	}
}
