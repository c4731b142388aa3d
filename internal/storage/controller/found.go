package controller

import (
	"cmp"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// FoundSegment says which nodes hold a segment.
type FoundSegment struct {
	ID      atoll.SegmentID
	Holders []atoll.NodeID
	Open    bool // No replica is sealed.
	// Code and Places are set for a coded segment whose shards were looked at. Places has the position in the
	// copyset that each holder's shard belongs to.
	Code   catalog.Code
	Places map[atoll.NodeID]int
}

// heldAt reports whether a node has what the member at a position needs of the segment.
func (s FoundSegment) heldAt(id atoll.NodeID, place int) bool {
	own, fixed := s.Places[id]
	return slices.Contains(s.Holders, id) && (!fixed || own == place)
}

// misses reports whether one of the members lacks the segment, while a node that could take its place has it.
// A member that was not listed is taken to have what it had before.
func (s FoundSegment) misses(members, before []atoll.NodeID, listed func(atoll.NodeID) bool) bool {
	for place, member := range members {
		if !listed(member) || s.heldAt(member, place) {
			continue
		}
		offers := func(id atoll.NodeID) bool {
			return s.heldAt(id, place) && (len(s.Places) > 0 || !slices.Contains(members, id))
		}
		if !listed(before[place]) || slices.ContainsFunc(s.Holders, offers) {
			return true
		}
	}
	return false
}

// FoundSet is a copyset as the nodes show it. If its segments are not all on the same nodes, it has to be split,
// and Halves has the two results in the order of Copyset.Halves.
type FoundSet struct {
	catalog.Copyset
	Halves []FoundSet
}

// FoundSets tells which copysets have other members than a catalog from a backup says.
// noted is what media noted of sets in their logs, and listed reports whether a node was listed.
//
// A member of long standing holds every segment of its set; one that was replaced lacks
// those made since, and who took its place has them all. So a node that is no member and
// holds more than a member that was listed takes that one's place. Where both hold the
// same the old one stays, which has all that is needed, too. Splits always divide a set
// in the same way, so those since the backup are found by halving it until members fit.
func FoundSets(st *catalog.State, noted []catalog.Copyset, segs []FoundSegment, listed func(atoll.NodeID) bool) []FoundSet {
	sets, held := maps.Clone(st.Copysets), map[atoll.CopysetID][]FoundSegment{}
	for _, n := range noted {
		set := sets[n.ID]
		if n.Version > set.Version {
			set.Nodes, set.Version = n.Nodes, n.Version
			sets[n.ID] = set
		}
	}
	for id := range st.Copysets { // Moves of sets that hold nothing end too.
		held[id] = nil
	}
	for _, s := range segs {
		id := cmp.Or(st.CopysetOf(s.ID).ID, s.ID.Copyset)
		held[id] = append(held[id], s)
	}
	var out []FoundSet
	for _, id := range slices.Sorted(maps.Keys(held)) {
		set, was := sets[id], st.Copysets[id]
		set.ID = id
		if len(set.Nodes) == 0 {
			set.Nodes = guessMembers(st, held[id], listed)
		}
		if was.ID == 0 && !slices.ContainsFunc(held[id], func(s FoundSegment) bool { return s.Code != held[id][0].Code }) {
			set.Data = held[id][0].Code.Data
		}
		found := divide(st, set, held[id], listed)
		if !slices.Equal(was.Nodes, found.Nodes) || len(was.Moves) > 0 || found.Halves != nil {
			out = append(out, found)
		}
	}
	return out
}

// guessMembers returns the nodes that hold most of an unknown set: as many as its code needs, or else as hold
// most of its segments. For shards that were not found, the nodes that were not listed come first.
func guessMembers(st *catalog.State, segs []FoundSegment, listed func(atoll.NodeID) bool) []atoll.NodeID {
	var byReplicas [atoll.MaxCopies + 1]int
	size, shards, score := 0, 0, map[atoll.NodeID]int{}
	for _, s := range segs {
		byReplicas[min(len(s.Holders), atoll.MaxCopies)]++
		shards = max(shards, s.Code.Data+s.Code.Parity)
		for _, id := range s.Holders {
			score[id] += 2
		}
	}
	for replicas, count := range byReplicas {
		if count >= byReplicas[size] {
			size = replicas
		}
	}
	ids := sortedNodes(st)
	for _, id := range ids {
		if !listed(id) {
			score[id] = 1
		}
	}
	slices.SortStableFunc(ids, func(a, b atoll.NodeID) int { return cmp.Compare(score[b], score[a]) })
	return ids[:min(cmp.Or(shards, size), len(ids))]
}

// divide finds the members of a set, and halves it while they miss a segment.
func divide(st *catalog.State, set catalog.Copyset, segs []FoundSegment, listed func(atoll.NodeID) bool) FoundSet {
	out := FoundSet{Copyset: set}
	out.Nodes = foundMembers(set.Nodes, segs, listed)
	replaceRemoved(st, out.Copyset, segs)
	missed := slices.ContainsFunc(segs, func(s FoundSegment) bool { return s.misses(out.Nodes, set.Nodes, listed) })
	if !missed || len(segs) == 1 || set.Depth() >= catalog.MaxSplitDepth {
		return out
	}
	rest, half := set.Halves(0)
	for _, part := range []catalog.Copyset{rest, half} {
		own := slices.DeleteFunc(slices.Clone(segs), func(s FoundSegment) bool { return !part.Contains(s.ID) })
		out.Halves = append(out.Halves, divide(st, part, own, listed))
	}
	return out
}

// foundMembers returns the nodes that hold most of some segments. Shards decide first, because they need their positions.
func foundMembers(before []atoll.NodeID, segs []FoundSegment, listed func(atoll.NodeID) bool) []atoll.NodeID {
	members, fixed := placeShards(before, segs)
	count := map[atoll.NodeID]int{}
	for _, s := range segs {
		for _, id := range s.Holders {
			// A shard counts only for a member at its position. Others with shards have lost theirs in placeShards.
			if s.heldAt(id, slices.Index(members, id)) {
				count[id]++
			}
		}
	}
	for _, node := range mostFirst(count) {
		least := -1
		for i, m := range members {
			replaceable := !fixed[m] && listed(m) && count[m] < count[node]
			if replaceable && (least < 0 || count[m] < count[members[least]]) {
				least = i
			}
		}
		if least >= 0 && !slices.Contains(members, node) {
			members[least] = node
		}
	}
	return members
}

// replaceRemoved gives the places of removed members to the nodes that repair would not find. Those hold a segment
// which no member does, or an open one: its length needs the answers of several replicas before it can be copied.
func replaceRemoved(st *catalog.State, set catalog.Copyset, segs []FoundSegment) {
	removed := func(id atoll.NodeID) bool { return st.Nodes[id].State == catalog.NodeRemoved }
	isMember := func(id atoll.NodeID) bool { return slices.Contains(set.Nodes, id) }
	count := map[atoll.NodeID]int{}
	for _, s := range segs {
		needed := s.Open && set.Data == 0 || !slices.ContainsFunc(s.Holders, isMember)
		for _, id := range s.Holders {
			if needed && len(s.Places) == 0 && !isMember(id) {
				count[id]++
			}
		}
	}
	for _, id := range mostFirst(count) {
		if place := slices.IndexFunc(set.Nodes, removed); place >= 0 {
			set.Nodes[place] = id
		}
	}
}

// placeShards gives each position to the node with most shards for it, and returns the members and those nodes.
func placeShards(before []atoll.NodeID, segs []FoundSegment) (members []atoll.NodeID, fixed map[atoll.NodeID]bool) {
	members, fixed = slices.Clone(before), map[atoll.NodeID]bool{}
	for place := range members {
		count := map[atoll.NodeID]int{}
		for _, s := range segs {
			for id, own := range s.Places {
				if own == place && !fixed[id] {
					count[id]++
				}
			}
		}
		if len(count) == 0 {
			continue
		}
		best := mostFirst(count)[0]
		if count[best] == count[members[place]] {
			best = members[place]
		}
		at := slices.Index(members, best)
		if at >= 0 {
			members[at] = members[place]
		}
		members[place], fixed[best] = best, true
	}
	return members, fixed
}

func mostFirst(count map[atoll.NodeID]int) []atoll.NodeID {
	return slices.SortedFunc(maps.Keys(count), func(a, b atoll.NodeID) int { return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a, b)) })
}
