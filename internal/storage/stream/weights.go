package stream

import (
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// maxOdds is the weight of a node that should have a replica of every new segment.
	maxOdds = 100
	// slowShare is by how much less a slow node's free space counts.
	slowShare = 64
)

// draw chooses among copysets of one size, so that each node's share of new segments follows its free space and
// all become full together. Otherwise the last free space would be on too few nodes to be written. Busy nodes
// get less, and slow ones hardly any. Those of this process may get more (locality.go).
func (n *Nodes) draw(st *catalog.State, sets []catalog.Copyset, slow []atoll.NodeID) catalog.Copyset {
	free := n.freeOfMembers(st, sets)
	for _, id := range slow {
		free[id] = free[id]/slowShare + 1
	}
	fits := float64(max(catalog.Holds(slices.Collect(maps.Values(free)), len(sets[0].Nodes)), 1))
	odds := make(map[atoll.NodeID]float64, len(free))
	for id, bytes := range free {
		share := min(float64(bytes)/fits, 1)
		odds[id] = share / max(1-share, 1./maxOdds) / (1 + max(st.Nodes[id].Report.Load, 0))
	}
	preferred := n.preferred(st, free, slow)
	sums, total := make([]float64, len(sets)), 0.
	for i, set := range sets {
		weight := 1.
		for _, id := range set.Nodes {
			weight *= odds[id]
		}
		if slices.ContainsFunc(set.Nodes, func(id atoll.NodeID) bool { return slices.Contains(preferred, id) }) {
			weight *= maxOdds
		}
		total += weight
		sums[i] = total
	}
	const steps = 1 << 50
	at, _ := slices.BinarySearch(sums, total*float64(n.random(steps))/steps)
	return sets[min(at, len(sets)-1)]
}

// freeOfMembers returns the free space of the sets' members. It is positive also inside a reserve, where
// the node with more left gets more.
func (n *Nodes) freeOfMembers(st *catalog.State, sets []catalog.Copyset) map[atoll.NodeID]int64 {
	const insideShare = 256
	free := map[atoll.NodeID]int64{}
	for _, set := range sets {
		for _, id := range set.Nodes {
			if free[id] == 0 {
				free[id] = max(st.Nodes[id].Report.Free, 1)
			}
		}
	}
	estimates, _ := n.estimate()
	for _, s := range estimates {
		if free[s.ID] != 0 {
			free[s.ID] = max(s.Free, s.left()/insideShare, 1)
		}
	}
	return free
}
