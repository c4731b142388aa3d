package controller

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// uneven is how far the use of two nodes may be apart: 5 points, less a margin for what is being written.
	uneven = 0.045
	// balancesPerNode bounds the moves for balance to one node, and balancesAtOnce all that are under way.
	balancesPerNode = 16
	balancesAtOnce  = 64
	// Balancing waits for steadyTime whenever the cluster's use has changed by steadyUse.
	steadyUse  = 0.005
	steadyTime = 3 * time.Second
)

// useTrend tells whether the nodes' reports can be compared. They are of different moments, so while disks
// fill quickly, whichever node reported last seems the fullest.
type useTrend struct {
	use   float64
	since time.Time
}

// filter takes balancing out of a plan unless the cluster's use is steady.
func (t *useTrend) filter(p repairPlan, now time.Time) repairPlan {
	if math.Abs(p.Use-t.use) > steadyUse {
		t.use, t.since = p.Use, now
	}
	if p.Balances && now.Sub(t.since) < steadyTime {
		p.Start, p.Split = nil, nil
	}
	return p
}

// balance proposes to move members of copysets from the fullest nodes to the
// emptiest of their class. It is the last thing planned: only when nothing is to be repaired.
func (r *repairer) balance() {
	if len(r.space.stale) > 0 {
		return
	}
	moving := 0
	var nodes []catalog.Node
	for _, n := range r.nodes {
		if n.State == catalog.NodeActive && !takes(n) && !n.Report.Full {
			return // first everything is to be well
		}
		if n.State == catalog.NodeActive && n.Report.Total > 0 {
			nodes = append(nodes, n)
		}
	}
	for _, set := range r.sets {
		for _, m := range set.Moves {
			if m.Why != catalog.MoveBalance {
				return
			}
			moving++
		}
	}
	r.out.Balances = true
	for moving < balancesAtOnce && r.balanceOnce(nodes) {
		moving++
	}
}

// balanceOnce plans one move or split between the nodes that are farthest apart and allow it. It reports
// whether it has started a move. No move leaves its target fuller than its source, so balancing ends.
func (r *repairer) balanceOnce(nodes []catalog.Node) bool {
	slices.SortFunc(nodes, func(a, b catalog.Node) int {
		return cmp.Or(cmp.Compare(r.space.use(a), r.space.use(b)), cmp.Compare(a.ID, b.ID))
	})
	for i, from := range slices.Backward(nodes) {
		for _, to := range nodes[:i] {
			gap := r.space.use(from) - r.space.use(to)
			if gap <= uneven {
				break
			}
			if !takes(to) || r.st.PeerClass(from) != r.st.PeerClass(to) {
				continue
			}
			level := int64(gap / (1/float64(from.Report.Total) + 1/float64(to.Report.Total)))
			limit, spare := min(level, unit(to)), r.space.spare(to)
			if spare < limit || r.isBarred(route{from.ID, to.Rack, ""}) || r.isBarred(route{from.ID, to.Rack, to.Host}) {
				continue
			}
			fitting, large := r.movable(from, to, limit, min(level, spare))
			switch {
			case fitting.ID == 0 && large.ID == 0:
				continue
			case r.incoming[to.ID] >= balancesPerNode:
				return false // A fuller target would only pass the data on later.
			case large.ID != 0 && (fitting.ID == 0 || r.space.sizes[fitting.ID].Bytes < limit/gapShare):
				r.split(large, limit)
				return false
			}
			r.move(want{set: fitting, old: from.ID, why: catalog.MoveBalance}, to.ID)
			return true
		}
	}
	return false
}

// route leads from a node to a host, or to any host of a rack if host is empty.
type route struct {
	from       atoll.NodeID
	rack, host string
}

// isBarred reports whether failure domains keep all of a node's data from a route. The answer is kept for the
// plan, because a cluster that cannot be evened out would else search every pair of nodes each time.
func (r *repairer) isBarred(way route) bool {
	barred, known := r.barred[way]
	if !known {
		from, to := r.st.Nodes[way.from], catalog.Node{Rack: way.rack, Host: way.host}
		barred = !slices.ContainsFunc(from.Report.Sets, func(s catalog.SetBytes) bool { return r.mayShift(r.st.Copysets[s.ID], from, to) })
		r.barred[way] = barred
	}
	return barred
}

// movable returns the largest set that can go from one node to another as it is, and the smallest that could after
// a split. Either may be zero. A set may have limit bytes, or wholeLimit if it cannot be split.
func (r *repairer) movable(from, to catalog.Node, limit, wholeLimit int64) (fitting, large catalog.Copyset) {
	for _, s := range from.Report.Sets {
		set, size := r.st.Copysets[s.ID], r.space.sizes[s.ID].Bytes
		switch {
		case !r.mayShift(set, from, to):
		case size > limit && r.divisible(set):
			if large.ID == 0 || size < r.space.sizes[large.ID].Bytes {
				large = set
			}
		case size <= wholeLimit && size > r.space.sizes[fitting.ID].Bytes:
			fitting = set
		}
	}
	return fitting, large
}

// mayShift reports whether a set is at rest, and one node could take another's place in it without bringing
// the members nearer to one another.
func (r *repairer) mayShift(set catalog.Copyset, from, to catalog.Node) bool {
	if !slices.Contains(set.Nodes, from.ID) || slices.Contains(set.Nodes, to.ID) {
		return false
	}
	atRest := len(set.Moves) == 0 && !r.changed[set.ID] && r.left(set) == len(set.Nodes)
	stay := others(set.Nodes, from.ID)
	return atRest && !nearer(r.nearness(stay, to), r.nearness(stay, from))
}
