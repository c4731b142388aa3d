package controller

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A firewall keeps the others from node 3, which still reaches them. A primary makes a new short set after each move.
func TestShortSetsGrowInTurnsBesideFirewall(t *testing.T) {
	st := cluster(3)
	for id := range st.Nodes {
		change(st, id, func(n *catalog.Node) { n.Addr, n.Process = n.Host, atoll.UUID{byte(id)} })
	}
	st.Processes = map[atoll.UUID]catalog.Process{{1}: {Unreachable: []string{"h3"}}}
	var pacer growthPacer
	expect := func(after time.Duration, want string) {
		t.Helper()
		now := noon.Add(after)
		p := pacer.filter(planRepair(st, now, 0), st, now)
		if got := show(p); got != want {
			t.Fatalf("after %v: got %q, want %q", after, got, want)
		}
		for _, m := range p.Start {
			set(st, m.set.ID, 1, 2, 3)
		}
	}
	set(st, 1, 1, 2)
	set(st, 2, 1, 2)
	expect(0, "1 0>3 short, 2 0>3 short")
	set(st, 3, 1, 2)
	expect(time.Second, "")
	expect(growEvery-time.Second, "")
	expect(growEvery, "3 0>3 short")
	set(st, 4, 1, 2)
	expect(growEvery+time.Second, "")

	st.Processes = nil
	expect(growEvery+2*time.Second, "4 0>3 short")
}
