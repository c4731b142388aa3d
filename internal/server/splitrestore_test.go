package server

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// scatter splits the copysets of three that hold segments, and moves each half so that its members differ from
// the other half's and from the earlier ones. It returns when the old replicas are evicted.
func scatter(t *testing.T, s *Server, media []atoll.MediumID) {
	t.Helper()
	ctx, sets := t.Context(), map[atoll.CopysetID]catalog.Copyset{}
	strays := func() (count int) {
		for _, id := range media {
			replicas, err := s.nodes.List(ctx, id)
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range replicas {
				set := s.cat.State().CopysetOf(r.Seg)
				sets[set.ID] = set
				if len(set.Moves) > 0 || !slices.Contains(set.Nodes, r.Node) {
					count++
				}
			}
		}
		return count
	}
	eventually(t, "at rest", func() bool { return strays() == 0 })
	for _, set := range sets {
		if len(set.Nodes) != 3 {
			continue
		}
		spare := slices.DeleteFunc([]atoll.NodeID{1, 2, 3, 4, 5}, func(id atoll.NodeID) bool { return slices.Contains(set.Nodes, id) })
		rest, half, err := s.cat.SplitCopyset(ctx, set)
		for i, part := range []catalog.Copyset{rest, half} {
			for j := 0; j < 2 && err == nil; j++ {
				eventually(t, "a move starts", func() bool {
					_, err := s.cat.StartMove(ctx, s.cat.State().Copysets[part.ID], catalog.Move{Old: set.Nodes[i+j], New: spare[1-j], Why: catalog.MoveBalance})
					return err == nil
				})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "moved and evicted", func() bool { return strays() == 0 })
}

// A backup from before copysets were split and moved still leads to every replica and shard.
func TestRestoreBackupFromBeforeSplits(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	cfg := testConfig(t, testDir(t), "--roles", "controller,gateway")
	first, disks := start(t, cfg, Options{}), testDir(t)
	flags := []string{"--roles", "node,gateway", "--evict-after", "1s", "--disk-limit", "1G", "--join", cfg.Listen, "--token", token(t, first, 0)}
	for _, d := range "abcde" {
		flags = append(flags, "--disk", filepath.Join(disks, string(d)))
	}
	nodes, ctx := start(t, testConfig(t, testDir(t), flags...), Options{}), t.Context()
	eventually(t, "nodes up", func() bool { return nodes.control.Manage.Policies.ActiveNodes() == 5 })
	const size = 24
	volumes := map[string]string{"plain": "replicas=3", "cold": "ec=2+1"}
	var media []atoll.MediumID
	for name, redundancy := range volumes {
		if _, err := nodes.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: size << 20, Redundancy: redundancy}); err != nil {
			t.Fatal(err)
		}
		dev := open(t, nodes, name)
		noise(t, dev, size, 1)
		export.Release(dev)
		rec, err := nodes.cat.MediumByName(ctx, name)
		if err != nil {
			t.Fatal(err)
		}
		media = append(media, rec.ID)
	}
	recode(t, nodes, "cold")
	var file bytes.Buffer
	if err := nodes.membership.WriteBackup(ctx, &file); err != nil {
		t.Fatal(err)
	}
	scatter(t, nodes, media)
	_ = first.Stop()

	again := testConfig(t, testDir(t), "--roles", "controller,gateway")
	again.Listen = cfg.Listen
	if _, err := Restore(ctx, again, Options{Log: testLog(t), Version: "test"}, &file); err != nil {
		t.Fatal(err)
	}
	second := start(t, again, Options{})
	defer mustStop(t, second)
	eventually(t, "compared with the nodes", func() bool { return nodes.cat.State().Generation > 0 && nodes.cat.State().Restored == nil })
	for name := range volumes {
		dev := open(t, nodes, name)
		same(t, dev, size, 1)
		export.Release(dev)
		r, err := nodes.control.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Name: name, ReadAll: true})
		if err != nil || len(r.Problems) > 0 {
			t.Errorf("%s: %v %v", name, r, err)
		}
	}
	mustStop(t, nodes)
}
