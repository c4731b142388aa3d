package controller

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Repair is how far the replacement of members of copysets is.
type Repair struct {
	Moves int   // members being replaced, or added
	Lost  int   // of these, for members that are lost or fail
	Stuck int   // copysets with a member to be replaced that no node can take the place of
	Bytes int64 // still to be copied
	Rate  int64 // bytes a second
}

// Repairs sums up what is being repaired. after is as in Options.RepairAfter.
func Repairs(st *catalog.State, now time.Time, after time.Duration) (out Repair) {
	for _, set := range st.Copysets {
		for _, m := range set.Moves {
			out.Moves++
			if m.Why == catalog.MoveLost || m.Why == catalog.MoveErrors {
				out.Lost++
			}
		}
	}
	for _, n := range st.Nodes {
		if h := n.Report.Healing; h != nil {
			out.Bytes += h.Bytes
			out.Rate += h.Rate
		}
	}
	p := planRepair(st, now, after)
	out.Stuck, out.Bytes = len(p.Stuck), max(out.Bytes, p.Bytes)
	return out
}

// MayDrain returns why the copies of a node cannot be taken over by others, or
// nil. It judges by the state at hand; nothing is lost if it is wrong.
func MayDrain(st *catalog.State, id, heir atoll.NodeID) error {
	if _, is := st.Nodes[id]; !is {
		return fmt.Errorf("drain node %v: %w", id, atoll.ErrNotExist)
	}
	if st.Standby(heir) {
		after, h := *st, st.Nodes[heir]
		after.Nodes, h.State = maps.Clone(st.Nodes), catalog.NodeActive
		after.Nodes[heir], st = h, &after
	}
	if h, is := st.Nodes[heir]; heir != 0 && (!is || !takes(h) || heir == id) {
		return fmt.Errorf("drain node %v: node %v cannot replace it: %w", id, heir, atoll.ErrInvalid)
	}
	if err := mayLeave(st, []atoll.NodeID{id}); err != nil {
		return fmt.Errorf("drain node %v: %w", id, err)
	}
	return nil
}

// LacksNodes reports whether one more active node would lead to larger copysets.
func LacksNodes(st *catalog.State) bool {
	active := activeNodes(st)
	return !slices.Equal(sizesWith(st, active), sizesWith(st, active+1))
}

// HostNodes returns the nodes of a host that are not removed, in ascending order.
func HostNodes(st *catalog.State, host string) []atoll.NodeID {
	return slices.DeleteFunc(sortedNodes(st), func(id atoll.NodeID) bool {
		return st.Nodes[id].Host != host || st.Nodes[id].State == catalog.NodeRemoved
	})
}

// MayDrainHost is MayDrain for all nodes of a host together.
func MayDrainHost(st *catalog.State, host string) error {
	if err := mayLeave(st, HostNodes(st, host)); err != nil {
		return fmt.Errorf("drain host %s: %w", host, err)
	}
	return nil
}

// mayLeave checks that the other nodes are enough, in number and free space, for what some nodes hold.
func mayLeave(st *catalog.State, ids []atoll.NodeID) error {
	leaves := func(id atoll.NodeID) bool { return slices.Contains(ids, id) }
	var free, used int64
	others := 0
	for _, n := range st.Nodes {
		if leaves(n.ID) {
			used += n.Report.Held() - n.Report.Stray
		} else if takes(n) {
			others++
			free += n.Report.Free
		}
	}
	for _, set := range st.Copysets {
		if slices.ContainsFunc(set.Nodes, leaves) && len(set.Nodes) > others {
			return fmt.Errorf("data is spread over %d nodes at a time, and only %d other nodes accept data; add a node first: %w",
				len(set.Nodes), others, atoll.ErrUnavailable)
		}
	}
	if used > free/10*9 {
		return fmt.Errorf("it holds %s, the other nodes have %s free; add a node first: %w", atoll.FormatSize(used), atoll.FormatSize(free), atoll.ErrNoSpace)
	}
	held, fits := drainable(st, ids)
	if held > fits {
		return fmt.Errorf("it holds %s, the nodes without a replica of that have space for %s; add a node first: %w", atoll.FormatSize(held), atoll.FormatSize(fits), atoll.ErrNoSpace)
	}
	return nil
}

// drainable returns the bytes that some nodes have yet to give to others, and at most how many of them those can take.
func drainable(st *catalog.State, ids []atoll.NodeID) (held, fits int64) {
	space, shared := newForecast(st), map[atoll.NodeID]int64{}
	for _, set := range st.Copysets {
		for _, id := range set.Nodes {
			if !slices.Contains(ids, id) || set.Leaving(id) {
				continue
			}
			held += space.sizes[set.ID].Bytes
			for _, member := range set.Nodes {
				shared[member] += space.sizes[set.ID].Bytes
			}
		}
	}
	for _, n := range st.Nodes {
		if takes(n) && !slices.Contains(ids, n.ID) {
			fits += min(max(space.spare(n)+n.Report.Stray, 0), held-shared[n.ID])
		}
	}
	return held, fits
}

// MayRemove returns why a node cannot be removed without losing data, or nil. The state does not show
// which copysets are empty, so ErrUnavailable means only that data may be lost.
func MayRemove(st *catalog.State, id atoll.NodeID) error {
	n, is := st.Nodes[id]
	if !is {
		return fmt.Errorf("remove node %v: %w", id, atoll.ErrNotExist)
	}
	member := false
	for _, set := range st.Copysets {
		member = member || slices.Contains(set.Nodes, id)
	}
	switch {
	case !member:
		return nil
	case readable(n):
		return fmt.Errorf("remove node %v: it may still hold data; drain it first: %w", id, atoll.ErrBusy)
	case len(UnreadableWithout(st, id)) > 0:
		return fmt.Errorf("remove node %v: too few other nodes with its data can be read, so that data would be lost: %w", id, atoll.ErrUnavailable)
	}
	return nil
}
