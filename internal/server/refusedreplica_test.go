package server

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A node does not take a replica back under the epoch that deleted it. A volume that stays open
// regains its redundancy all the same.
func TestRefusedReplicaNeedsNoNewPrimary(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRefusedReplicaNeedsNoNewPrimary)
}

func testRefusedReplicaNeedsNoNewPrimary(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{Demo: true})
	for _, name := range []string{"live", "overwritten"} {
		create(t, s, name, "writethrough")
		dev := open(t, s, name)
		defer export.Release(dev)
		fill(t, dev, 4, true)
		h, _ := clienttest.Handle(s, name)
		m := h.Medium()
		clienttest.NoError(t, m.Roll(t.Context(), catalog.Hot))
		var replica stream.Copy
		eventually(t, "a replica is sealed", func() bool {
			all, _ := s.nodes.List(t.Context(), h.ID())
			i := slices.IndexFunc(all, func(c stream.Copy) bool { return c.Sealed && c.Length > 16 })
			if i >= 0 {
				replica = all[i]
			}
			return i >= 0
		})
		if name == "overwritten" {
			fill(t, dev, 4, true)
		}
		node, err := s.nodes.Node(replica.Node)
		clienttest.NoError(t, err)
		clienttest.NoError(t, node.Delete(t.Context(), replica.Seg, m.Epoch()))
		if _, bad := m.Mend(t.Context()); len(bad) == 0 {
			t.Fatalf("%s: the lost replica went unnoticed", name)
		}
		eventually(t, name+" has all replicas", func() bool { return !m.Shortfall().Any() })
		if _, bad := m.Mend(t.Context()); len(bad) > 0 {
			t.Errorf("%s: %v", name, bad)
		}
		verify(t, dev, 4)
	}
	awaitHealthy(t, s)
}
