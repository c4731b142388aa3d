package stream

import (
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A replica on the writer's own server costs no network bytes, so placement prefers it within these bounds.
const (
	// localFree is how much of the other nodes' share of free space the local ones must have. The difference stays far
	// below the one at which balancing begins, and vanishes as the cluster fills.
	localFree = 0.98
	// localQueue is how many more requests the local nodes may have under way, on average.
	localQueue = 2
)

// nodeSums adds up the reports of some nodes.
type nodeSums struct{ count, free, total, load float64 }

// preferred returns the nodes of this process among some with their free space, unless they are slow, or fuller or
// busier than the others.
func (n *Nodes) preferred(st *catalog.State, free map[atoll.NodeID]int64, slow []atoll.NodeID) (ids []atoll.NodeID) {
	var local, remote nodeSums
	for _, id := range slices.Sorted(maps.Keys(free)) {
		if slices.Contains(slow, id) {
			continue
		}
		sums, report := &remote, st.Nodes[id].Report
		if n.countRemote([]atoll.NodeID{id}) == 0 {
			sums, ids = &local, append(ids, id)
		}
		sums.count++
		sums.free += float64(free[id])
		sums.total += float64(report.Total)
		sums.load += report.Load
	}
	if local.total == 0 || remote.total == 0 {
		return nil
	}
	fuller := local.free/local.total < localFree*remote.free/remote.total
	busier := local.load/local.count > remote.load/remote.count+localQueue
	if fuller || busier {
		return nil
	}
	return ids
}
