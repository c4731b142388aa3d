package clienttest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MemberOf counts the copysets that contain a node, and the pending replacements of all copysets.
func MemberOf(s Server, id atoll.NodeID) (n, moves int) {
	for _, set := range s.Env().Catalog.State().Copysets {
		if slices.Contains(set.Nodes, id) {
			n++
		}
		moves += len(set.Moves)
	}
	return n, moves
}

// ShardNodes lists the nodes that hold coded segments of the medium "cold".
func ShardNodes(t *testing.T, s Server) (ids []atoll.NodeID) {
	t.Helper()
	list, err := s.Nodes().List(t.Context(), MediumID(t, s, "cold"))
	if err != nil {
		t.Fatal(err)
	}
	seen := map[atoll.NodeID]bool{}
	for _, c := range list {
		if _, coded, err := s.Nodes().ShapeOf(t.Context(), c.Seg); err == nil && coded {
			seen[c.Node] = true
		}
	}
	for id := range seen {
		ids = append(ids, id)
	}
	return ids
}

// DamageDisk damages a block full of the byte 7 in each file of a disk that has one.
func DamageDisk(t *testing.T, disk string) {
	t.Helper()
	piece := strings.Repeat("\x07", 4096)
	found := false
	err := filepath.WalkDir(disk, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		p := make([]byte, 8<<20)
		n, _ := f.ReadAt(p, 0)
		if at := strings.Index(string(p[:n]), piece); at >= 0 {
			found = true
			_, err = f.WriteAt([]byte("damage"), int64(at)+100)
		}
		return err
	})
	if err != nil || !found {
		t.Fatalf("no data to damage on %s: %v", disk, err)
	}
}
