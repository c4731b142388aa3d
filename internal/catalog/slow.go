package catalog

import (
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// slowTimes is how many times longer than others a node must take to count as
	// slow, and slowLeast how long at least.
	slowTimes = 5
	slowLeast = 5 * time.Millisecond
)

// Slow returns the nodes that take many times longer for a small request than half
// of their peers do, in ascending order, with what is usual. Only nodes that were
// asked something lately are compared, three at least. Peers have the same PeerClass.
func (st *State) Slow() (slow []atoll.NodeID, usual time.Duration) {
	peers := map[string][]Node{}
	for _, n := range st.Nodes {
		peers[st.PeerClass(n)] = append(peers[st.PeerClass(n)], n)
	}
	for _, nodes := range peers {
		if some, theirs := SlowAmong(nodes); len(some) > 0 {
			slow, usual = append(slow, some...), max(usual, theirs)
		}
	}
	slices.Sort(slow)
	return slow, usual
}

// SlowAmong is Slow for some nodes, whatever their classes.
func SlowAmong(nodes []Node) (slow []atoll.NodeID, usual time.Duration) {
	var all []time.Duration
	most := time.Duration(0)
	for _, n := range nodes {
		if n.Up && n.Report.Latency > 0 {
			all = append(all, n.Report.Latency)
			most = max(most, n.Report.Latency)
		}
	}
	if len(all) < 3 || most < slowLeast {
		return nil, 0
	}
	slices.Sort(all)
	usual = all[(len(all)-1)/2]
	for _, n := range nodes {
		if n.Up && n.Report.Latency >= max(slowLeast, slowTimes*usual) {
			slow = append(slow, n.ID)
		}
	}
	slices.Sort(slow)
	return slow, usual
}
