package medium_test

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A lost replica only awaits repair while another one is whole.
func TestMendWithAllReplicasLost(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		k, _ := filled(t, c)
		list, err := c.Node(c.IDs()[0]).List(t.Context(), atoll.SegmentID{}, 1000)
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range c.IDs() {
			if err := c.Node(id).Delete(t.Context(), list[2].Seg, k.m.Epoch()); err != nil {
				t.Fatal(err)
			}
		}
		_, bad := k.m.Mend(t.Context())
		for _, err := range bad {
			if !errors.Is(err, atoll.ErrCorrupt) {
				t.Errorf("no replica is left: %v", err)
			}
		}
		if len(bad) != 3 {
			t.Errorf("three replicas are lost: %v", bad)
		}
	})
}
