package mediaset

import (
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

// Locate is a volume.Locator for the blocks that another server has too. The rest must cross this server's link anyway.
func (o *Handle) Locate(ordinal atoll.Ordinal, block, n atoll.BlockNo) (medium.Extent, bool) {
	st, self := o.set.cat.State(), o.set.session().Process().ID
	e, ok := o.Medium().Locate(ordinal, block, n)
	return e, ok && slices.ContainsFunc(st.CopysetOf(e.Segment).Nodes, func(id atoll.NodeID) bool {
		return st.Nodes[id].Up && st.Nodes[id].Process != self
	})
}
