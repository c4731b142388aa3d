package heal

import "github.com/atollstore/atoll/internal/catalog"

// stamp identifies the state of a node's segments and of all copysets. A listing of the node
// shows the same sizes and strays for as long as the stamp that was taken before it is current.
type stamp struct {
	node    Node
	changes uint64
	sets    int
	lastRev int64
}

func stampOf(st *catalog.State, node Node) stamp {
	s := stamp{node: node, changes: node.Changes(), sets: len(st.Copysets)}
	for _, set := range st.Copysets {
		s.lastRev = max(s.lastRev, set.Rev)
	}
	return s
}
