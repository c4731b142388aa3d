package stream

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Whichever nodes are down or full, a class costs no replica and no host, and gets all that it can take.
// Shards go to their class or nowhere.
func TestPickByClass(t *testing.T) {
	const count = 9
	c := newFakeCluster(t, count)
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 0))
		good, hosts, fastHosts := 0, map[string]bool{}, map[string]bool{}
		c.mu.Lock()
		c.change(func(st *catalog.State) {
			clear(st.Copysets)
			for id := atoll.NodeID(1); id <= count; id++ {
				n := st.Nodes[id]
				n.Host, n.Label = fmt.Sprint("h", rng.IntN(5)), []string{"fast", "slow"}[rng.IntN(2)]
				n.Up, n.Report.Full = rng.IntN(8) > 0, rng.IntN(8) == 0
				if st.Nodes[id] = n; n.Up && !n.Report.Full {
					good, hosts[n.Host] = good+1, true
					if n.Label == "fast" {
						fastHosts[n.Host] = true
					}
				}
			}
		})
		c.mu.Unlock()
		if good < 3 || len(hosts) < 3 {
			continue
		}
		for range 3 { // Later picks find the copysets of earlier ones, also those without a class.
			_, plain := c.view.Pick(t.Context(), catalog.Policy{Replicas: 3}, nil)
			set, err := c.view.Pick(t.Context(), catalog.Policy{Replicas: 3, Classes: catalog.Classes{Class: "fast"}}, nil)
			st, used := c.State(), map[string]bool{}
			for _, id := range set.Nodes {
				used[st.Nodes[id].Host] = st.Nodes[id].Up && !st.Nodes[id].Report.Full
			}
			unfit := slices.ContainsFunc(set.Nodes, func(id atoll.NodeID) bool { return !used[st.Nodes[id].Host] })
			if err = errors.Join(plain, err); err != nil || unfit || len(used) != 3 || st.CountInClass(set.Nodes, "fast") != min(3, len(fastHosts)) {
				t.Fatalf("seed %d: %v, %v among %+v", seed, set.Nodes, err, st.Nodes)
			}
		}
		if ready := c.view.ClassReady("fast", 3, Ordinary); ready != (len(fastHosts) >= 3) {
			t.Fatalf("seed %d: ready: %v with %d hosts", seed, ready, len(fastHosts))
		}
		set, err := c.view.PickCodedIn(t.Context(), "fast", 2, 1)
		if err == nil && c.State().CountInClass(set.Nodes, "fast") != 3 || err != nil && (len(fastHosts) >= 3 || !errors.Is(err, atoll.ErrUnavailable)) {
			t.Fatalf("seed %d: shards on %v, %v", seed, set.Nodes, err)
		}
	}
}

func TestSpaceFor(t *testing.T) {
	list := []NodeSpace{{ID: 1, DiskClass: "hdd"}, {ID: 2, DiskClass: "hdd"}, {ID: 3, DiskClass: "ssd"}, {ID: 4, DiskClass: "hdd"}, {ID: 5, DiskClass: "ssd"}}
	for class, want := range map[string]string{"": "12345", "hdd": "124", "ssd": "135", "tape": "12345"} {
		got := ""
		for _, s := range SpaceFor(list, class, 3) {
			got += s.ID.String()
		}
		if got != want {
			t.Errorf("class %q depends on the nodes %s, want %s", class, got, want)
		}
	}
}
