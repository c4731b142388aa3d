package catalog

import (
	"cmp"
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Servers probe one another and record the addresses that they cannot reach. This file ranks servers by those records.
// A primary hands over only to a server that ranks strictly better, so media stay where they are when all servers are
// equally badly off.

// MaxUnreachable is how many unreachable addresses a process's record holds.
const MaxUnreachable = 512

// SetUnreachable records that the process takes part in probing, and which addresses of other
// servers it cannot reach. It returns ErrFenced if the session has ended.
func (s *Session) SetUnreachable(ctx context.Context, addresses []string) error {
	return s.record(ctx, func(p *Process) {
		p.Probes, p.Unreachable = true, addresses[:min(len(addresses), MaxUnreachable)]
	})
}

// Reaches reports whether the process can reach an address, as far as it has recorded.
func (p *Process) Reaches(address string) bool { return !slices.Contains(p.Unreachable, address) }

// Linked reports whether two processes reach each other's ports.
func (p *Process) Linked(q *Process) bool {
	return p.Reaches(q.Wire) && p.Reaches(q.API) && q.Reaches(p.Wire) && q.Reaches(p.API)
}

// Responsive reports whether the process is expected to answer probes: it is ready, is not about
// to stop, and has answered every challenge.
func (p *Process) Responsive() bool { return p.Probes && !p.Challenged && !p.Duty.Leaving }

// linkRank says how badly a server is connected. Earlier fields weigh more, and 0 is best.
type linkRank struct {
	fewNodes int // fewNodes is 1 if the server reaches at most half of the servers that have nodes.
	isolated int // isolated is 1 if its links to at least half of the responsive servers are broken.
	broken   int // broken counts the broken links to servers that are not isolated.
}

func (r linkRank) compare(o linkRank) int {
	return cmp.Or(cmp.Compare(r.fewNodes, o.fewNodes), cmp.Compare(r.isolated, o.isolated), cmp.Compare(r.broken, o.broken))
}

// Links is the ranking of a state's servers, by their links to the responsive ones.
type Links struct {
	st    *State
	ranks map[atoll.UUID]linkRank // ranks is empty while no link is broken.
}

// Links ranks the servers. It is cheap while no link is broken.
func (st *State) Links() Links {
	anyBroken := false
	for _, p := range st.Processes {
		anyBroken = anyBroken || len(p.Unreachable) > 0
	}
	if !anyBroken {
		return Links{}
	}
	var servers, responsive []*Process
	for _, p := range st.Processes {
		servers = append(servers, &p)
		if p.Responsive() {
			responsive = append(responsive, &p)
		}
	}
	broken := map[*Process][]*Process{}
	for _, p := range servers {
		broken[p] = slices.DeleteFunc(slices.Clone(responsive), p.Linked)
	}
	isolated := func(p *Process) bool { return 2*len(broken[p]) >= len(responsive) }
	l := Links{st, map[atoll.UUID]linkRank{}}
	for _, p := range servers {
		r := linkRank{broken: len(slices.DeleteFunc(slices.Clone(broken[p]), isolated))}
		if isolated(p) {
			r.isolated = 1
		}
		if st.reachesFewNodes(p) {
			r.fewNodes = 1
		}
		l.ranks[p.ID] = r
	}
	return l
}

// reachesFewNodes counts each server's nodes as one. Otherwise a server with half of all disks would
// rank best when no other can reach it.
func (st *State) reachesFewNodes(p *Process) bool {
	up, reached := map[string]bool{}, 0
	for _, n := range st.Nodes {
		if n.Up && n.State == NodeActive && !up[n.Addr] {
			up[n.Addr] = true
			if p.Reaches(n.Addr) {
				reached++
			}
		}
	}
	return 2*reached <= len(up)
}

// ReadQuorums says how many members of each copyset a reader of a medium must reach.
type ReadQuorums map[atoll.CopysetID]int

// ReadQuorums returns the quorums for the segments that are read first when the medium opens.
func (h *Head) ReadQuorums(st *State) ReadQuorums {
	need := ReadQuorums{}
	if h.Manifest != nil {
		need[st.CopysetOf(h.Manifest.Seg).ID] = 1
	}
	for _, u := range h.Unsealed {
		need[st.CopysetOf(u.Seg).ID] = 1
	}
	for _, s := range h.Sealed {
		need[st.CopysetOf(s.Seg).ID] = 1
	}
	return need
}

// Better returns the best gateway that is better connected than the given server and can read as
// much of a medium, or nil. The medium's id chooses among equals, so the choice is repeatable.
func (l Links) Better(than atoll.UUID, id atoll.MediumID, need ReadQuorums) *Process {
	own := l.ranks[than]
	var best []*Process
	bestRank := own
	for server, rank := range l.ranks {
		if rank.compare(own) >= 0 || rank.compare(bestRank) > 0 {
			continue
		}
		p := l.st.Processes[server]
		gateway := p.Responsive() && slices.Contains(p.Roles, "gateway")
		if !gateway || !l.readsAsMuch(p, l.st.Processes[than], need) {
			continue
		}
		if rank != bestRank {
			best, bestRank = nil, rank
		}
		best = append(best, &p)
	}
	if len(best) == 0 {
		return nil
	}
	self := l.st.Processes[than]
	if slices.ContainsFunc(best, self.Linked) { // The server's own clients can follow there.
		best = slices.DeleteFunc(best, func(p *Process) bool { return !self.Linked(p) })
	}
	slices.SortFunc(best, func(a, b *Process) int { return cmp.Compare(a.Wire, b.Wire) })
	return best[uint64(id)%uint64(len(best))]
}

// Outranked reports whether some gateway is better connected than the given server.
func (l Links) Outranked(server atoll.UUID) bool { return l.Better(server, 0, nil) != nil }

// ReachesFewNodes reports whether broken links keep a server from the nodes of half of the servers or more.
func (l Links) ReachesFewNodes(server atoll.UUID) bool { return l.ranks[server].fewNodes > 0 }

// CutOff reports whether a server reaches few nodes or few servers, while some gateway is better connected.
func (l Links) CutOff(server atoll.UUID) bool {
	rank := l.ranks[server]
	return rank.fewNodes+rank.isolated > 0 && l.Outranked(server)
}

// mayRecover reports whether a server may recover a head's unsealed segments. One that reaches few
// nodes would seal them on its own replicas alone, where no other server can read them.
func (l Links) mayRecover(server atoll.UUID, h *Head) bool {
	if len(h.Unsealed) == 0 || !l.ReachesFewNodes(server) {
		return true
	}
	return l.Better(server, h.Medium, h.ReadQuorums(l.st)) == nil
}

// readsAsMuch reports whether p can read each of the copysets that q can.
func (l Links) readsAsMuch(p, q Process, need ReadQuorums) bool {
	reached := func(from *Process, set atoll.CopysetID) (members int) {
		for _, id := range l.st.Copysets[set].Nodes {
			if n := l.st.Nodes[id]; n.Up && from.Reaches(n.Addr) {
				members++
			}
		}
		return members
	}
	for set, quorum := range need {
		if reached(&p, set) < quorum && reached(&q, set) >= quorum {
			return false
		}
	}
	return true
}
