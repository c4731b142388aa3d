package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Rot that nobody reads is found in the background, in copies and in shards, and
// repaired by other nodes; status tells of it.
func TestScrubRepairs(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testScrubRepairs)
}

func testScrubRepairs(t *testing.T) {
	s := healing(t, "--scrub-every", "100ms", "--scrub-rate", "1G")
	defer mustStop(t, s)
	b := s.control
	eventually(t, "nodes up", func() bool { return b.Manage.Policies.ActiveNodes() == 5 })
	for name, kept := range map[string]string{"plain": "replicas=3", "cold": "ec=2+1"} {
		if _, err := b.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 16 << 20, Redundancy: kept}); err != nil {
			t.Fatal(err)
		}
		dev := open(t, s, name)
		noise(t, dev, 16, 1)
		export.Release(dev)
	}
	recode(t, s, "cold")
	for _, id := range []atoll.NodeID{1, 2} {
		if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: uint32(id), Fault: "corrupt"}); err != nil {
			t.Fatal(err)
		}
		eventually(t, "damage found and repaired", func() bool {
			for _, n := range s.cat.State().Nodes {
				list, err := s.nodes.ListNode(t.Context(), n.ID, nil)
				if err != nil {
					return false
				}
				for _, c := range list {
					node, err := s.nodes.Node(n.ID)
					if err != nil {
						return false
					}
					if v, err := node.Verify(t.Context(), c.Seg); err == nil && len(v.Damaged) > 0 {
						return false
					}
				}
			}
			return true
		})
	}
	for _, name := range []string{"plain", "cold"} {
		r, err := b.Volumes.CheckVolume(t.Context(), &atollv1.CheckVolumeRequest{Name: name, ReadAll: true})
		if err != nil || r.DamagedBytes != 0 || len(r.Problems)+len(r.Unchecked) > 0 {
			t.Errorf("%s after the scrub: %v, %v", name, r, err)
		}
	}
	st, err := b.Cluster.GetStatus(t.Context(), nil)
	if err != nil || st.Scrub == nil || st.Scrub.Oldest == nil {
		t.Errorf("status: %v, %v", st.GetScrub(), err)
	}
	if text := get(t, s, "/metrics"); !strings.Contains(text, "atoll_scrub_bytes_total ") || strings.Contains(text, "atoll_scrub_errors_total 0\n") {
		t.Error("metrics do not tell of the scrub")
	}
}

// A node that becomes slow beside the others is told of.
func TestSlowNodeIsTold(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testSlowNodeIsTold)
}

func testSlowNodeIsTold(t *testing.T) {
	s := healing(t)
	defer mustStop(t, s)
	b := s.control
	create(t, s, "busy", "writethrough")
	dev := open(t, s, "busy")
	defer export.Release(dev)
	if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: 2, Fault: "slow", Delay: durationpb.New(200 * time.Millisecond)}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "told", func() bool {
		for i := range int64(32) { // Only small requests count for a node's latency.
			put(t, dev, i<<15, 32<<10, 1)
		}
		st, err := b.Cluster.GetStatus(t.Context(), nil)
		return err == nil && slices.ContainsFunc(st.Notes, func(n string) bool { return strings.Contains(n, "node 2 ") && strings.Contains(n, "elsewhere") })
	})
}
