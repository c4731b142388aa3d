package mediaset

import (
	"slices"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// LocatorFor finds those of the medium's blocks of which the server with a member name has a replica.
func (o *Handle) LocatorFor(st *catalog.State, member string) volume.Locator {
	return func(ordinal atoll.Ordinal, block, n atoll.BlockNo) (medium.Extent, bool) {
		e, ok := o.Medium().Locate(ordinal, block, n)
		return e, ok && slices.ContainsFunc(st.CopysetOf(e.Segment).Nodes, func(id atoll.NodeID) bool {
			return st.Nodes[id].Up && st.Processes[st.Nodes[id].Process].Member == member
		})
	}
}
