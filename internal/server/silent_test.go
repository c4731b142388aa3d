package server

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A node that hangs inside a server that lives is told of, and so is its return.
func TestSilentNode(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSilentNode)
}

func testSilentNode(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{Demo: true})
	defer mustStop(t, s)
	b := s.control
	health := func() string {
		st, err := b.Cluster.GetStatus(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		return st.Health + " " + strings.Join(st.Reasons, "; ")
	}
	eventually(t, "healthy", func() bool { return strings.HasPrefix(health(), "healthy") })
	if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: 2, Fault: "pause"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "told of", func() bool {
		text := health()
		return strings.HasPrefix(text, "degraded") && strings.Contains(text, "node 2") && strings.Contains(text, "does not answer")
	})
	if n := s.cat.State().Nodes[2]; disks.Condition(n) != "silent" || !n.Up || n.Report.Total == 0 || n.State != catalog.NodeActive {
		t.Errorf("node 2 is %+v", n)
	}
	if _, err := b.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: 2, Fault: "revive"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "healthy again", func() bool { return strings.HasPrefix(health(), "healthy") })
}
