package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A disk is added while the server runs, and is there at the next start. What could be a
// typing error is refused.
func TestAddDisk(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testAddDisk)
}

func testAddDisk(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	s := start(t, cfg, Options{})
	disk, home := testDir(t), testDir(t)
	if err := os.WriteFile(filepath.Join(home, "letter.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	add := func(path string) (*atollv1.Node, error) {
		return s.control.Cluster.AddDisk(t.Context(), &atollv1.AddDiskRequest{Path: path})
	}
	for _, bad := range []string{"", "relative", filepath.Join(disk, "none"), home, filepath.Join(home, "letter.txt")} {
		if n, err := add(bad); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%q: %v %v", bad, n, err)
		}
	}
	elsewhere := s.cat.State().Nodes[1]
	elsewhere.Host = "other"
	warnings := s.disks.ReplacementWarnings(elsewhere, disk)
	if len(warnings) != 2 || !strings.Contains(warnings[0], "host other") || !strings.Contains(warnings[1], "may not be mounted") {
		t.Errorf("a directory beside a node, for another host's node: %q", warnings)
	}
	r, err := s.control.Cluster.ListReplacementWarnings(t.Context(), &atollv1.ListReplacementWarningsRequest{Id: 1, Path: "/proc"})
	if err != nil || len(r.Warnings) != 0 {
		t.Errorf("a file system of its own, on the right host: %v, %v", r, err)
	}
	n, err := add(disk + "/../" + filepath.Base(disk))
	if err != nil || n.Id != 4 || n.Path != disk {
		t.Fatalf("%v %v", n, err)
	}
	if _, err := add(disk); !errors.Is(err, atoll.ErrExist) {
		t.Errorf("again: %v", err)
	}
	mustStop(t, s)
	s = start(t, cfg, Options{})
	defer mustStop(t, s)
	if len(s.disks.List()) != 4 {
		t.Errorf("%d disks after a start", len(s.disks.List()))
	}
}
