package controller

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// The only member of a set was drained after the backup, to one node or to two, and no log has noted that.
func TestRestoreFindsSuccessorsOfRemovedMember(t *testing.T) {
	st := &catalog.State{
		Nodes:    map[atoll.NodeID]catalog.Node{1: {ID: 1, State: catalog.NodeRemoved}, 2: {ID: 2}, 3: {ID: 3}},
		Copysets: map[atoll.CopysetID]catalog.Copyset{1: {ID: 1, Nodes: []atoll.NodeID{1}, Version: 1}},
	}
	for _, successors := range []uint32{1, 2} {
		var segs []FoundSegment
		for o := range atoll.Ordinal(20) {
			id := atoll.SegmentID{Medium: 7, Ordinal: o + 1, Copyset: 1}
			segs = append(segs, FoundSegment{ID: id, Holders: []atoll.NodeID{atoll.NodeID(2 + catalog.SplitHash(id)%successors)}})
		}
		parts := FoundSets(st, nil, segs, func(id atoll.NodeID) bool { return id != 1 })
		if len(parts) == 1 && parts[0].Halves != nil {
			parts = parts[0].Halves
		}
		for _, s := range segs {
			if !slices.ContainsFunc(parts, func(p FoundSet) bool { return p.Contains(s.ID) && slices.Equal(p.Nodes, s.Holders) }) {
				t.Fatalf("segment %v is on node %v, but the sets are %+v", s.ID, s.Holders, parts)
			}
		}
	}
}

// Two members were replaced after the backup. The third has crashed, so it cannot vouch alone for an open segment.
func TestRestoreFindsTheReplicasOfAnOpenSegment(t *testing.T) {
	st := &catalog.State{
		Nodes:    map[atoll.NodeID]catalog.Node{1: {ID: 1, State: catalog.NodeRemoved}, 2: {ID: 2, State: catalog.NodeRemoved}, 3: {ID: 3}, 4: {ID: 4}, 5: {ID: 5}},
		Copysets: map[atoll.CopysetID]catalog.Copyset{1: {ID: 1, Nodes: []atoll.NodeID{1, 2, 3}, Version: 1}},
	}
	segs := []FoundSegment{
		{ID: atoll.SegmentID{Medium: 7, Ordinal: 1, Copyset: 1}, Holders: []atoll.NodeID{3, 4, 5}},
		{ID: atoll.SegmentID{Medium: 7, Ordinal: 2, Copyset: 1}, Holders: []atoll.NodeID{3, 4, 5}, Open: true},
	}
	sets := FoundSets(st, nil, segs, func(id atoll.NodeID) bool { return id >= 3 })
	if len(sets) != 1 || sets[0].Halves != nil || !slices.Equal(sets[0].Nodes, []atoll.NodeID{4, 5, 3}) {
		t.Fatalf("the sets are %+v, want one on nodes 4, 5 and 3", sets)
	}
}

// Node 4 went back to a time when it had the position of node 1, and node 3 has evicted its shard since the backup.
func TestShardOfAnotherPositionMakesNoMember(t *testing.T) {
	st := &catalog.State{
		Nodes:    map[atoll.NodeID]catalog.Node{1: {ID: 1}, 3: {ID: 3}, 4: {ID: 4}},
		Copysets: map[atoll.CopysetID]catalog.Copyset{1: {ID: 1, Nodes: []atoll.NodeID{3, 1}, Version: 1, Data: 1}},
	}
	seg := FoundSegment{
		ID: atoll.SegmentID{Medium: 7, Ordinal: 1, Copyset: 1}, Holders: []atoll.NodeID{1, 4},
		Code: catalog.Code{Data: 1, Parity: 1}, Places: map[atoll.NodeID]int{1: 1, 4: 1},
	}
	if sets := FoundSets(st, nil, []FoundSegment{seg}, func(atoll.NodeID) bool { return true }); len(sets) > 0 {
		t.Errorf("the members changed to %v", sets[0].Nodes)
	}
}
