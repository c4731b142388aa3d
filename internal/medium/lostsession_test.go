package medium_test

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A primary that finds its medium in another state after a lost session gives it up, although its process lives on.
func TestPrimaryGivesUpMediumThatWasRemovedMeanwhile(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a, b := c.Owner("a"), c.Owner("b")
		a.Follows = true
		id := a.Create("toy", 64).ID
		k := openToy(t, a, id)
		must(t, k.put(1, 1))
		c.Memory.Cut("a", true)
		time.Sleep(5 * time.Second)
		rec, err := b.Catalog.Medium(t.Context(), id)
		must(t, err)
		rec.State = catalog.MediumDetached
		_, err = b.Catalog.UpdateMedium(t.Context(), rec)
		must(t, err)
		c.Memory.Cut("a", false)
		time.Sleep(5 * time.Second)
		head, err := b.Catalog.Head(t.Context(), id)
		must(t, err)
		if k.m.Valid() || !head.Process.IsZero() {
			t.Errorf("the medium is valid: %v; its head names process %v, want none", k.m.Valid(), head.Process)
		}
	})
}
