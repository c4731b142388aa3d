package controller

import (
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// placeAll is placement for a state, with copysets inside each class that media ask for (D10).
func placeAll(st *catalog.State) plan {
	nodes, sets := slices.Collect(maps.Values(st.Nodes)), slices.Collect(maps.Values(st.Copysets))
	out := placement(nodes, sets, wantedCopies(st), slices.Collect(maps.Keys(st.Codes))...)
	if len(st.Classes) == 0 {
		return out
	}
	all := newPlacer(nodes, nil)
	for _, need := range st.ClassNeeds() {
		if writes := (catalog.ClassNeed{Class: need.Class, Nodes: need.Nodes}); need.Sealed && st.Classes[writes] {
			continue // Both share the copysets of that size.
		}
		p := newPlacer(ofClass(nodes, need.Class), sets)
		p.limits[need.Nodes], p.out = all.limit(need.Nodes), out
		if len(p.nodes) >= need.Nodes {
			p.fill(need.Nodes)
		}
		out = p.out
	}
	return out
}

func ofClass(nodes []catalog.Node, class string) []catalog.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n catalog.Node) bool { return n.Class() != class })
}

// places returns how many members of one copyset the nodes can supply within a limit.
func places(nodes []catalog.Node, l limit) (n int) {
	hosts, racks := map[[2]string]int{}, map[string]int{}
	for _, node := range nodes {
		if host := [2]string{node.Rack, node.Host}; hosts[host] < l.host && racks[node.Rack] < l.rack {
			hosts[host]++
			racks[node.Rack]++
			n++
		}
	}
	return n
}

// MayUseClass returns ErrInvalid if the active nodes of a class are too few for a need, or would keep
// its replicas closer together than the whole cluster does.
func MayUseClass(st *catalog.State, need catalog.ClassNeed) error {
	p := newPlacer(slices.Collect(maps.Values(st.Nodes)), nil)
	own := ofClass(p.nodes, need.Class)
	switch {
	case len(own) == 0:
		return fmt.Errorf("no active node has the class %s: %w", need.Class, atoll.ErrInvalid)
	case len(own) < need.Nodes:
		return fmt.Errorf("the redundancy needs %d nodes of class %s, which has %d: %w", need.Nodes, need.Class, len(own), atoll.ErrInvalid)
	case places(own, p.limit(need.Nodes)) < need.Nodes:
		return fmt.Errorf("class %s is on too few hosts or racks to keep %d replicas or shards apart: %w", need.Class, need.Nodes, atoll.ErrInvalid)
	}
	return nil
}

// classOf returns the class that a copyset belongs to: the one in use that all its members have, or else
// the one that it belonged to before, for as long as that is in use.
func classOf(st *catalog.State, set catalog.Copyset) string {
	before := ""
	if st.ClassInUse(set.Class) {
		before = set.Class
	}
	movesInClass := before != "" && len(set.Moves) > 0
	if len(st.Classes) == 0 || len(set.Nodes) == 0 || movesInClass {
		return before
	}
	if class := st.PeerClass(st.Nodes[set.Nodes[0]]); class != "" && st.CountInClass(set.Nodes, class) == len(set.Nodes) {
		return class
	}
	return before
}

// classify gives the sets their classes, and plans to record those that have changed.
func (r *repairer) classify() {
	for i := range r.sets {
		set := &r.sets[i]
		if class := classOf(r.st, *set); class != set.Class {
			set.Class = class
			if len(r.out.Classify) < movesPerPlan {
				r.out.Classify = append(r.out.Classify, *set)
			}
		}
	}
}

// candidates returns the nodes among which a set's new member is chosen: those of its class that can take
// it and are far enough from the members that stay, or all nodes if there is none.
func (r *repairer) candidates(set catalog.Copyset, stay []atoll.NodeID) []catalog.Node {
	if set.Class != "" {
		if own := r.inClass(set, stay); len(own) > 0 {
			return own
		}
	}
	return r.nodes
}

func (r *repairer) inClass(set catalog.Copyset, stay []atoll.NodeID) (own []catalog.Node) {
	if r.placer == nil {
		r.placer = newPlacer(r.nodes, nil)
	}
	l := r.placer.limit(len(stay) + 1)
	for _, n := range r.nodes {
		if n.Class() != set.Class || !takes(n) || slices.Contains(set.Nodes, n.ID) || slices.Contains(stay, n.ID) || !r.fits(set, n) {
			continue
		}
		host, rack := 0, 0
		for _, id := range stay {
			if m := r.st.Nodes[id]; m.Rack == n.Rack {
				rack++
				if m.Host == n.Host {
					host++
				}
			}
		}
		if host < l.host && rack < l.rack {
			own = append(own, n)
		}
	}
	return own
}

// returnToClass proposes to replace members that are not of their set's class, where the class has a
// node with free space to offer.
func (r *repairer) returnToClass() {
	if len(r.st.Classes) == 0 {
		return
	}
	for _, set := range r.sets {
		if set.Class == "" || len(set.Moves) > 0 || r.left(set) < len(set.Nodes) || r.st.CountInClass(set.Nodes, set.Class) == len(set.Nodes) {
			continue
		}
		for _, old := range set.Nodes {
			if r.st.Nodes[old].Class() == set.Class || len(r.out.Start) >= movesPerPlan {
				continue
			}
			stay := others(set.Nodes, old)
			own := slices.DeleteFunc(r.inClass(set, stay), func(n catalog.Node) bool { return !r.hasSpace(n, r.minMove(set, n)) })
			if len(own) > 0 {
				r.startAmong(want{set, old, catalog.MoveClass, len(set.Nodes)}, stay, own)
				break
			}
		}
	}
}

// hasSpace reports whether a node stays below tightUse with so many more bytes.
func (r *repairer) hasSpace(n catalog.Node, bytes int64) bool {
	return r.space.use(n)+float64(bytes)/float64(n.Report.Total) < tightUse
}

// classes reports the classes that cannot take what media ask of them, and copysets outside their class.
func (h *judge) classes() {
	if len(h.st.Classes) == 0 {
		return
	}
	p, reported := newPlacer(slices.Collect(maps.Values(h.st.Nodes)), nil), map[string]bool{}
	for _, need := range h.st.ClassNeeds() {
		reported[need.Class] = reported[need.Class] || h.classNeed(p, need)
	}
	outside := map[string]int{}
	for _, set := range h.st.Copysets {
		if class := classOf(h.st, set); h.st.CountInClass(set.Nodes, class) < len(set.Nodes) {
			outside[class]++
		}
	}
	for _, class := range slices.Sorted(maps.Keys(outside)) {
		h.add(note, "class-misplaced", fmt.Sprintf(`it moves back automatically once the class has enough nodes that are less than %.0f %% full`, 100*tightUse),
			"some data of class %s has replicas on nodes of another class", class).Object = "class " + class
	}
}

// classNeed adds a problem if a class cannot meet a need, and reports whether it did.
func (h *judge) classNeed(p *placer, need catalog.ClassNeed) bool {
	up := slices.DeleteFunc(slices.Clone(p.nodes), func(n catalog.Node) bool { return !n.Up })
	writable := slices.DeleteFunc(slices.Clone(up), func(n catalog.Node) bool { return n.Report.Full })
	own, l := ofClass(writable, need.Class), p.limit(need.Nodes)
	if len(own) >= need.Nodes && places(own, l) >= min(need.Nodes, places(writable, l)) {
		return false
	}
	add := fmt.Sprintf(`add a disk: "atoll node add DIR --class %s"`, need.Class)
	result := "some replicas of new writes go to other classes"
	if need.Sealed {
		result = "sealed data stays replicated where it was written"
	}
	var problem *catalog.Problem
	switch full := len(ofClass(up, need.Class)) > len(own); {
	case full && need.Sealed:
		problem = h.add(degraded, "class-full", "delete data, or "+add, "class %s is full: %s", need.Class, result)
	case full && len(own) >= need.Nodes:
		problem = h.add(degraded, "class-full", "delete data, or on another host or rack, "+add, "class %s has free space on too few hosts or racks: %s", need.Class, result)
	case full:
		problem = h.add(critical, "class-full", "delete data, give media another class, or "+add, "class %s is full: its media refuse new data", need.Class)
	case len(own) < need.Nodes:
		problem = h.add(degraded, "class-missing", "bring its nodes back, or "+add, "class %s has %d of the %d working nodes that its media need: %s", need.Class, len(own), need.Nodes, result)
	default:
		problem = h.add(degraded, "class-missing", "on another host or rack, "+add, "class %s works on too few hosts or racks: %s", need.Class, result)
	}
	problem.Object = "class " + need.Class
	return true
}
