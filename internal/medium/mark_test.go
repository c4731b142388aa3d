package medium_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// Manifests alone can fill segments of the hot lane. The mark passes those also while the next is open, or
// repair and encoding would ask for checkpoints for ever.
func TestMarkPassesSegmentsOfManifests(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, o := t.Context(), c.Owner("a")
		id := o.Create("toy", 64).ID
		k := openToy(t, o, id)
		must(t, k.put(1, 7))
		must(t, k.checkpoint())
		first := k.m.Mark(ctx)
		for range 100 {
			must(t, k.checkpoint())
		}
		mark := k.m.Mark(ctx)
		h, err := o.Catalog.Head(ctx, id)
		must(t, err)
		if len(h.Unsealed) == 0 || h.Unsealed[0].Lane != catalog.Hot || h.Unsealed[0].Seg.Ordinal == first.Ordinal {
			t.Fatalf("the manifests have filled no hot segment: %+v", h)
		}
		if open := h.Unsealed[0].Seg.Ordinal; mark.Ordinal < open {
			t.Errorf("the mark is in segment %d, although all before %d are sealed", mark.Ordinal, open)
		}
		must(t, k.put(2, 8))
		o.Die()
		openToy(t, c.Owner("b"), id).check(t, map[uint64]uint64{1: 7, 2: 8})
	})
}
