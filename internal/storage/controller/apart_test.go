package controller

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A primary that cannot reach the other host must keep its copyset, or it would make a new one for each segment.
func TestReplicasMoveApartOnlyOverWorkingLinks(t *testing.T) {
	st := cluster(3)
	st.Copies[2] = true
	change(st, 2, func(n *catalog.Node) { n.Host = "h1" })
	change(st, 3, func(n *catalog.Node) { n.Addr = "h3:7401" })
	st.Copysets[1] = catalog.Copyset{ID: 1, Nodes: []atoll.NodeID{1, 2}, Version: 1, Rev: 1, Retired: true}
	st.Processes = map[atoll.UUID]catalog.Process{{1}: {Unreachable: []string{"h3:7401"}}}
	if moves := planRepair(st, noon, 0).Start; len(moves) != 0 {
		t.Errorf("with a broken link: %+v", moves)
	}
	st.Nodes[4] = cluster(4).Nodes[4]
	if moves := planRepair(st, noon, 0).Start; len(moves) != 1 || moves[0].move.New != 4 {
		t.Errorf("with another host: %+v", moves)
	}
	delete(st.Nodes, 4)
	st.Processes = nil
	if moves := planRepair(st, noon, 0).Start; len(moves) != 1 || moves[0].move.New != 3 {
		t.Errorf("with the link restored: %+v", moves)
	}
}

func TestShortSetGrowsOnlyByNodeThatReachesIt(t *testing.T) {
	for _, c := range []struct {
		unreachable []string
		want        string
	}{{nil, "1 0>3 short"}, {[]string{"h1"}, "1 0>3 short"}, {[]string{"h1", "h2"}, "stuck 1"}} {
		st := cluster(3)
		for id := range st.Nodes {
			change(st, id, func(n *catalog.Node) { n.Addr, n.Process = n.Host, atoll.UUID{byte(id)} })
		}
		st.Processes = map[atoll.UUID]catalog.Process{{3}: {Unreachable: c.unreachable}}
		set(st, 1, 1, 2)
		if got := show(planRepair(st, noon, 0)); got != c.want {
			t.Errorf("node 3 does not reach %v: got %q, want %q", c.unreachable, got, c.want)
		}
	}
}
