package controller

import (
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// apart proposes to replace members of sets that are closer together than they
// need be: of those made while nodes were down or hosts were fewer. Placement has
// retired them, but what they hold would stay as it is. Only when nothing else is
// to be repaired.
func (r *repairer) apart() {
	p := newPlacer(r.nodes, nil)
	if !p.allUp {
		return
	}
	for _, set := range r.sets {
		members, active := p.members(set)
		if !active || len(set.Moves) > 0 || p.legal(members) || !set.Retired && slices.Contains(r.sizes, len(members)) {
			continue
		}
		usable := func(n catalog.Node) bool { return takes(n) && r.fits(set, n) && reachedByAll(r.st, n) }
		if old, is := r.misplaced(set, usable); is && len(r.out.Start) < movesPerPlan {
			stay := others(set.Nodes, old)
			cutOff := func(n catalog.Node) bool { return !reachedByAll(r.st, n) }
			targets := slices.DeleteFunc(slices.Clone(r.candidates(set, stay)), cutOff)
			r.startAmong(want{set, old, catalog.MoveApart, len(set.Nodes)}, stay, targets)
		}
	}
}

// reachedByAll reports whether no server has a broken link to a node. A primary that has would answer each move
// to that node with a new copyset, as close together as the last.
func reachedByAll(st *catalog.State, n catalog.Node) bool {
	for _, p := range st.Processes {
		if !p.Reaches(n.Addr) {
			return false
		}
	}
	return true
}

// reachesMember reports whether a node can copy from some member of a set. Adding one that cannot would gain no replica,
// and a primary would answer each such move with a new copyset, as short as the last.
func reachesMember(st *catalog.State, n catalog.Node, set catalog.Copyset) bool {
	p := st.Processes[n.Process]
	return slices.ContainsFunc(set.Nodes, func(id atoll.NodeID) bool { return p.Reaches(st.Nodes[id].Addr) })
}

// misplaced returns the member of a set that is nearest to the others, and whether some
// candidate would be farther from them.
func (r *repairer) misplaced(set catalog.Copyset, candidate func(catalog.Node) bool) (old atoll.NodeID, is bool) {
	var worst [2]int
	for _, id := range set.Nodes {
		if near := r.nearness(others(set.Nodes, id), r.st.Nodes[id]); old == 0 || nearer(near, worst) {
			old, worst = id, near
		}
	}
	stay := others(set.Nodes, old)
	return old, slices.ContainsFunc(r.nodes, func(n catalog.Node) bool {
		return candidate(n) && !slices.Contains(set.Nodes, n.ID) && nearer(worst, r.nearness(stay, n))
	})
}

// nearer reports whether a is nearer to others than b, as nearness tells.
func nearer(a, b [2]int) bool { return slices.Compare(a[:], b[:]) > 0 }

func others(ids []atoll.NodeID, id atoll.NodeID) []atoll.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(m atoll.NodeID) bool { return m == id })
}

// domains tells where the loss of one host would take more of what media have than
// they can lose, and notes where copies share hosts or racks because there are too
// few. A cluster of one host has disks for failure domains, which needs no word.
func (h *judge) domains() {
	var nodes []catalog.Node
	hosts, racks := map[string]bool{}, map[string]bool{}
	for _, id := range sortedNodes(h.st) {
		if n := h.st.Nodes[id]; n.State == catalog.NodeActive {
			nodes = append(nodes, n)
			hosts[n.Host], racks[n.Rack] = true, true
		}
	}
	if len(hosts) < 2 {
		return
	}
	p := newPlacer(nodes, nil)
	h.spread(p)
	wanted := slices.Sorted(maps.Keys(h.st.Copies))
	for _, size := range wanted {
		l := p.limit(size)
		switch {
		case size > len(nodes) || size < 2:
		case l.host > 1:
			h.add(note, "few-hosts", fixHosts, "%d replicas on %d hosts: some host has %d of them; add nodes on other hosts", size, len(hosts), l.host).Object = fmt.Sprint("replicas=", size)
		case l.rack > 1 && len(racks) > 1:
			h.add(note, "few-racks", `join a server in another rack: "atoll server --join ADDRESS --rack NAME"`,
				"%d replicas in %d racks: some rack has %d of them", size, len(racks), l.rack).Object = fmt.Sprint("replicas=", size)
		}
	}
	for _, c := range sortedCodes(h.st) {
		fix := fixApart
		if p.limit(c.Data+c.Parity).host > c.Parity {
			fix = fixHosts
		}
		if host, most := h.crowded(c); most > c.Parity {
			h.add(degraded, "shards-on-one-host", fix, "host %s holds up to %d shards of media with %v: its loss would make them unreadable",
				host, most, c).Object = "ec=" + c.String()
		}
	}
}

// spread counts the copysets whose members share a host or rack although they need not.
// Without media they hold nothing.
func (h *judge) spread(p *placer) {
	if len(h.st.Copies) == 0 {
		return
	}
	r, near := &repairer{st: h.st, nodes: p.nodes}, 0
	for _, set := range h.st.Copysets {
		if members, active := p.members(set); active && !p.legal(members) {
			if _, is := r.misplaced(set, func(catalog.Node) bool { return true }); is {
				near++
			}
		}
	}
	if near > 0 {
		h.add(degraded, "replicas-not-spread", fixApart, "some data has replicas on one host or rack that belong on different ones")
	}
}

// crowded returns the host with most shards of one set of a code.
func (h *judge) crowded(c catalog.Code) (host string, most int) {
	for _, set := range h.st.Copysets {
		if len(set.Nodes) != c.Data+c.Parity {
			continue
		}
		count := map[string]int{}
		for _, id := range set.Nodes {
			count[h.st.Nodes[id].Host]++
		}
		for name, n := range count {
			if n > most || n == most && name < host {
				host, most = name, n
			}
		}
	}
	return host, most
}
