package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A node with shards is lost for good: another takes its place and its shards,
// after which any other one may be lost, too.
func TestLostShardsAreRebuilt(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testLostShardsAreRebuilt)
}

func testLostShardsAreRebuilt(t *testing.T) {
	s := healing(t)
	defer mustStop(t, s)
	b := s.control
	eventually(t, "nodes up", func() bool { return b.Manage.Policies.ActiveNodes() == 5 })
	const size = 24
	if _, err := b.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "cold", SizeBytes: size << 20, Redundancy: "ec=2+1"}); err != nil {
		t.Fatal(err)
	}
	dev := open(t, s, "cold")
	defer export.Release(dev)
	noise(t, dev, size, 1)
	recode(t, s, "cold")
	lost := atoll.NodeID(0)
	for _, id := range shardNodes(t, s) {
		lost = max(lost, id)
	}
	if lost == 0 {
		t.Fatal("no node has a shard")
	}
	if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: uint32(lost), Fault: "kill"}); err != nil {
		t.Fatal(err)
	}
	same(t, dev, size, 1)
	eventually(t, "replaced", func() bool {
		n, moves := memberOf(s, lost)
		return n == 0 && moves == 0
	})
	if _, err := b.Cluster.SetNode(t.Context(), &atollv1.SetNodeRequest{Id: uint32(lost), State: "removed"}); err != nil {
		t.Fatal(err)
	}
	if r, err := b.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: "cold", ReadAll: true}); err != nil || len(r.Problems)+len(r.Unchecked) > 0 {
		t.Errorf("check: %v, %v", r, err)
	}
	for _, id := range shardNodes(t, s) {
		if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: uint32(id), Fault: "pause"}); err != nil {
			t.Fatal(err)
		}
		same(t, dev, size, 1)
		if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: uint32(id), Fault: "revive"}); err != nil {
			t.Fatal(err)
		}
		eventually(t, "node back", func() bool {
			st, err := b.Cluster.GetStatus(t.Context(), nil)
			return err == nil && st.NodesUp == 4
		})
	}
}
