package stream

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// ofClass returns the nodes of a disk class in a new slice.
func ofClass(nodes []catalog.Node, diskClass string) []catalog.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n catalog.Node) bool { return n.Class() != diskClass })
}

// within returns the health of the nodes of one disk class, or of all for "".
func (h health) within(st *catalog.State, diskClass string) health {
	if diskClass == "" {
		return h
	}
	other := func(id atoll.NodeID) bool { return st.Nodes[id].Class() != diskClass }
	return health{
		good: ofClass(h.good, diskClass), slow: ofClass(h.slow, diskClass), suspect: ofClass(h.suspect, diskClass),
		full: slices.DeleteFunc(slices.Clone(h.full), other), down: slices.DeleteFunc(slices.Clone(h.down), other),
	}
}

// pickInClass returns a copyset of want of the good nodes, with as many members in a disk class as the
// failure domains allow. The others come from other classes.
func (n *Nodes) pickInClass(ctx context.Context, st *catalog.State, good []catalog.Node, want int, diskClass string, minimum int) (catalog.Copyset, error) {
	apart := func(set catalog.Copyset) bool { return meetsMinimum(st, set.Nodes, minimum) }
	if set, ok := n.ready(st, ofClass(good, diskClass), want, apart); ok {
		return set, nil
	}
	ids := n.spreadInClass(good, want, diskClass)
	best := st.CountInClass(ids, diskClass)
	if set, ok := n.ready(st, good, want, func(s catalog.Copyset) bool { return st.CountInClass(s.Nodes, diskClass) >= best && apart(s) }); ok {
		return set, nil
	}
	return n.catalog.EnsureCopyset(ctx, ids)
}

// spreadInClass chooses want of the nodes: other racks and hosts first, then the disk class, then at random.
func (n *Nodes) spreadInClass(nodes []catalog.Node, want int, diskClass string) (ids []atoll.NodeID) {
	left := slices.Clone(nodes)
	n.mu.Lock()
	n.mu.rng.Shuffle(len(left), func(i, j int) { left[i], left[j] = left[j], left[i] })
	n.mu.Unlock()
	racks, hosts := map[string]int{}, map[string]int{}
	foreign := func(c catalog.Node) int {
		if c.Class() == diskClass {
			return 0
		}
		return 1
	}
	for len(ids) < want && len(left) > 0 {
		next := slices.MinFunc(left, func(a, b catalog.Node) int {
			return cmp.Or(cmp.Compare(hosts[a.Host], hosts[b.Host]), cmp.Compare(racks[a.Rack], racks[b.Rack]), cmp.Compare(foreign(a), foreign(b)))
		})
		ids = append(ids, next.ID)
		racks[next.Rack]++
		hosts[next.Host]++
		left = slices.DeleteFunc(left, func(c catalog.Node) bool { return c.ID == next.ID })
	}
	slices.Sort(ids)
	return ids
}

// ClassReady reports whether a new segment would get size nodes of one disk class, using reserves up to class.
func (n *Nodes) ClassReady(diskClass string, size int, class Class) bool {
	st := n.catalog.State()
	good := n.health(st, nil, class).good
	if st.CountInClass(n.spreadInClass(good, size, diskClass), diskClass) == size {
		return true
	}
	_, ok := n.ready(st, ofClass(good, diskClass), size, nil)
	return ok
}

// PickCodedIn is PickCoded among the nodes of a disk class, or among all for "". Shards never go to another
// class: their data keeps its replicas instead.
func (n *Nodes) PickCodedIn(ctx context.Context, diskClass string, data, parity int) (catalog.Copyset, error) {
	if diskClass == "" {
		return n.PickCoded(ctx, data, parity)
	}
	return n.pickShardsIn(ctx, diskClass, data+parity, Ordinary, Admitted)
}

// PickCodedToReclaim is PickCodedIn for an Encoding that is Freeing. It also takes nodes that have only their last reserve.
func (n *Nodes) PickCodedToReclaim(ctx context.Context, diskClass string, data, parity int) (catalog.Copyset, error) {
	if diskClass == "" {
		return n.pickAll(ctx, catalog.Policy{Replicas: data + parity, MinReplicas: data + parity}, Reclaim)
	}
	return n.pickShardsIn(ctx, diskClass, data+parity, Reclaim)
}

// pickShardsIn picks size nodes of a disk class, in the first of some reserves in which that succeeds.
func (n *Nodes) pickShardsIn(ctx context.Context, diskClass string, size int, classes ...Class) (catalog.Copyset, error) {
	st := n.catalog.State()
	for _, class := range classes {
		if !n.ClassReady(diskClass, size, class) {
			continue
		}
		set, err := n.pickInClass(ctx, st, n.health(st, nil, class).good, size, diskClass, 0)
		if err != nil || st.CountInClass(set.Nodes, diskClass) == size {
			return set, err
		}
	}
	return catalog.Copyset{}, fmt.Errorf("place %d shards: class %s has too few healthy nodes with free space: %w", size, diskClass, atoll.ErrUnavailable)
}

// SpaceOfClass returns the part of a list from Space that is of a disk class.
func SpaceOfClass(list []NodeSpace, diskClass string) []NodeSpace {
	return slices.DeleteFunc(slices.Clone(list), func(s NodeSpace) bool { return s.DiskClass != diskClass })
}

// SpaceFor returns the part of a list from Space on which the replicas of a disk class depend: its nodes,
// and the others with most free space where these are too few.
func SpaceFor(list []NodeSpace, diskClass string, replicas int) []NodeSpace {
	if diskClass == "" {
		return list
	}
	own := SpaceOfClass(list, diskClass)
	if len(own) == 0 {
		return list
	}
	missing := replicas - len(own)
	if missing <= 0 {
		return own
	}
	return slices.DeleteFunc(slices.Clone(list), func(s NodeSpace) bool {
		if s.DiskClass == diskClass {
			return false
		}
		missing--
		return missing < 0
	})
}

// SpaceGroups returns a list from Space, and its part for each disk class in use. None of them is empty.
func (n *Nodes) SpaceGroups(list []NodeSpace) (groups [][]NodeSpace) {
	if len(list) == 0 {
		return nil
	}
	groups, last := append(groups, list), ""
	for _, need := range n.catalog.State().ClassNeeds() {
		if need.Class == last {
			continue
		}
		last = need.Class
		if own := SpaceOfClass(list, need.Class); len(own) > 0 {
			groups = append(groups, own)
		}
	}
	return groups
}
