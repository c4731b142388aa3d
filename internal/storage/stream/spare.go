package stream

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// This file decides whether other nodes can take the place of a slow one. They can only if a segment still gets as many
// replicas, on as many hosts and racks, and as many of them in its disk class. Nor may that leave free space unusable.

// domain is something that a segment's replicas should have as many of as they can.
type domain struct {
	kind domainKind
	node atoll.NodeID
	name string
}

type domainKind struct {
	level   int // The levels are node, host and rack.
	inClass bool
}

// levels counts the levels of domains.
const levels = 3

func domainsOf(rec catalog.Node) [levels]domain {
	return [...]domain{{node: rec.ID}, {name: rec.Host}, {name: rec.Rack}}
}

// coverage collects the domains of some nodes, up to one of each kind for each replica of a policy.
type coverage struct {
	policy catalog.Policy
	seen   map[domain]bool
	counts map[domainKind]int
}

func coverageOf(nodes []catalog.Node, p catalog.Policy) coverage {
	c := coverage{p, map[domain]bool{}, map[domainKind]int{}}
	for _, rec := range nodes {
		c.add(rec)
	}
	return c
}

// add reports whether a node lets a segment have more of any kind of domain.
func (c coverage) add(rec catalog.Node) (gained bool) {
	for level, d := range domainsOf(rec) {
		for _, inClass := range [...]bool{false, c.policy.Class != "" && rec.Class() == c.policy.Class} {
			d.kind = domainKind{level, inClass}
			if !c.seen[d] && c.counts[d.kind] < c.policy.Replicas {
				c.seen[d], gained = true, true
				c.counts[d.kind]++
			}
		}
	}
	return gained
}

// shortShare says that nodes are short of space if less than 1/shortShare of it is free.
const shortShare = 4

// neededForSpace returns those of the avoided nodes that new segments need all the same. Their node, host or rack has to be in each
// segment, because the others are short of space and would be full before it. What it had left then could not be written.
func (n *Nodes) neededForSpace(avoided []atoll.NodeID, among []catalog.Node, replicas int) (needed []atoll.NodeID) {
	if len(avoided) == 0 {
		return nil
	}
	spaces := map[atoll.NodeID]NodeSpace{}
	estimates, _ := n.estimate()
	for _, s := range estimates {
		spaces[s.ID] = s
	}
	among = slices.DeleteFunc(slices.Clone(among), func(rec catalog.Node) bool { return rec.Report.Silent || spaces[rec.ID].Free <= 0 })
	for level := range levels {
		var allFree, allTotal int64
		free, total, inUse := map[domain]int64{}, map[domain]int64{}, map[domain]bool{}
		for _, rec := range among {
			d, s := domainsOf(rec)[level], spaces[rec.ID]
			free[d], total[d], inUse[d] = free[d]+s.Free, total[d]+s.Total, inUse[d] || !slices.Contains(avoided, rec.ID)
			allFree, allTotal = allFree+s.Free, allTotal+s.Total
		}
		fits := catalog.Holds(slices.Collect(maps.Values(free)), replicas)
		for _, rec := range among {
			d := domainsOf(rec)[level]
			if short := allFree-free[d] < (allTotal-total[d])/shortShare; short && !inUse[d] && fits > 0 && free[d] >= fits {
				needed = append(needed, rec.ID)
			}
		}
	}
	return needed
}

// notNeededForSpace returns the others of the avoided nodes.
func (n *Nodes) notNeededForSpace(avoided []atoll.NodeID, among []catalog.Node, replicas int) []atoll.NodeID {
	needed := n.neededForSpace(avoided, among, replicas)
	return slices.DeleteFunc(slices.Clone(avoided), func(id atoll.NodeID) bool { return slices.Contains(needed, id) })
}

// candidates returns the good and the slow nodes of a disk class, or of all for "".
func (h health) candidates(diskClass string) []catalog.Node {
	if diskClass == "" {
		return slices.Concat(h.good, h.slow)
	}
	return ofClass(slices.Concat(h.good, h.slow), diskClass)
}

// slowIDs returns the IDs of the slow nodes.
func (h health) slowIDs() (ids []atoll.NodeID) {
	for _, rec := range h.slow {
		ids = append(ids, rec.ID)
	}
	return ids
}

// usable returns the good nodes, and the slow ones whose place those cannot take.
func (n *Nodes) usable(h health, p catalog.Policy) []catalog.Node {
	if len(h.slow) == 0 {
		return h.good
	}
	nodes, covered := slices.Clone(h.good), coverageOf(h.good, p)
	needed := n.neededForSpace(h.slowIDs(), h.candidates(p.Class), p.Replicas)
	for _, rec := range h.slow {
		if covered.add(rec) || slices.Contains(needed, rec.ID) {
			nodes = append(nodes, rec)
		}
	}
	return nodes
}

// writerView is the nodeView of a writer's core.
type writerView struct{ w *Writer }

func (v writerView) silence(id atoll.NodeID) time.Duration { return v.w.opts.Nodes.silence(id) }

func (v writerView) pause(id atoll.NodeID) time.Duration { return v.w.opts.Nodes.pause(id) }

func (v writerView) sinceAppend(id atoll.NodeID) time.Duration { return v.w.opts.Nodes.sinceAppend(id) }

func (v writerView) replaceable(ids []atoll.NodeID) bool {
	n, p := v.w.opts.Nodes, v.w.policy()
	st := n.State()
	covered := coverageOf(n.health(st, ids, Ordinary).good, p)
	h := n.health(st, nil, Ordinary)
	needed := n.neededForSpace(slices.Concat(ids, h.slowIDs()), h.candidates(p.Class), p.Replicas)
	return !slices.ContainsFunc(ids, func(id atoll.NodeID) bool { return covered.add(st.Nodes[id]) || slices.Contains(needed, id) })
}

func (v writerView) siblings(a, b atoll.NodeID) bool { return v.w.opts.Nodes.siblings(a, b) }

func (v writerView) silentSiblings(id atoll.NodeID) []atoll.NodeID {
	return v.w.opts.Nodes.silentSiblings(id, briefSilence)
}

func (v writerView) expendable(id atoll.NodeID, appends bool) bool {
	n := v.w.opts.Nodes
	st := n.State()
	rec := st.Nodes[id]
	stalls := n.stalled(rec) || appends && n.stallsAppends(rec)
	unreachable := n.givesWayFor(rec) || n.cutOff(rec)
	if !stalls && !n.down(rec) && !unreachable {
		return false
	}
	return v.sufficeWithout(st, []atoll.NodeID{id}, Reclaim)
}

func (v writerView) needed(ids []atoll.NodeID) bool {
	class := Admitted
	if v.w.opts.Class != nil {
		class = max(class, v.w.opts.Class())
	}
	return !v.sufficeWithout(v.w.opts.Nodes.State(), ids, class)
}

// sufficeWithout reports whether the other working nodes that have space for a class are enough for the writer.
func (v writerView) sufficeWithout(st *catalog.State, ids []atoll.NodeID, class Class) bool {
	others := v.w.opts.Nodes.health(st, ids, class)
	p := v.w.policy()
	return suffice(st, p, v.w.minReplicas(p.Replicas), others.good, others.slow)
}

// holdsBack reports whether a writer that has work should roll from a segment although none of its own requests is
// late: another writer has found that a node has stalled, or a node is far slower than one that can take its place.
func (v writerView) holdsBack(s *coreSeg) bool {
	n := v.w.opts.Nodes
	st := n.State()
	slow, _ := st.Slow()
	if len(slow) > 0 {
		p := v.w.policy()
		slow = n.notNeededForSpace(slow, n.health(st, nil, Ordinary).candidates(p.Class), p.Replicas)
	}
	return slices.ContainsFunc(s.nodes, func(id atoll.NodeID) bool {
		if n.stalled(st.Nodes[id]) {
			limit, _ := excused(n, s.nodes, slices.Index(s.nodes, id), 0, n.silence(id))
			return s.state == segReady && n.silence(id) >= limit && v.expendable(id, true)
		}
		if !slices.Contains(slow, id) || !v.replaceable(slow) {
			return false
		}
		n.Suspect(id, fmt.Errorf("node %v is far slower than its peers: %w", id, atoll.ErrTimeout))
		return true
	})
}
