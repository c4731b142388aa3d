package stream

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// placeOnSix places segments of 1/4000 of a disk from the first few of six servers in turn. It returns the share
// that got a local replica, and the widest gap between two disks, in segments.
func placeOnSix(t *testing.T, writers, segments int, firstLoad float64) (local float64, gap int) {
	const size = 1 << 28
	c := newFakeCluster(t, 6)
	c.change(func(st *catalog.State) {
		for a, rec := range st.Nodes {
			c.view.RemoveLocal(a)
			rec.Report.Total, rec.Report.Free = 4000*size, 4000*size
			st.Nodes[a] = rec
			for b := a - 1; b > 0; b-- {
				for d := b - 1; d > 0; d-- {
					id := atoll.CopysetID(100*a + 10*b + d)
					st.Copysets[id] = catalog.Copyset{ID: id, Nodes: []atoll.NodeID{d, b, a}}
				}
			}
		}
	})
	c.editNode(1, func(rec *catalog.Node) { rec.Report.Load = firstLoad })
	used := make([]int, 6)
	for i := range segments {
		here := atoll.NodeID(1 + i%writers)
		c.view.AddLocal(here, c.nodes[here])
		set, err := c.view.Pick(t.Context(), catalog.Policy{Replicas: 3}, nil)
		if err != nil {
			t.Fatal(err)
		}
		c.view.RemoveLocal(here)
		c.view.Account(set.ID, size)
		for _, id := range set.Nodes {
			used[id-1]++
		}
		if slices.Contains(set.Nodes, here) {
			local++
		}
		gap = max(gap, slices.Max(used)-slices.Min(used))
	}
	t.Logf("%d writers: %v of %d local, gap %d", writers, local, segments, gap)
	return local / float64(segments), gap
}

func TestPlacementPrefersLocalDisks(t *testing.T) {
	const balancingBegins = 180
	if local, gap := placeOnSix(t, 6, 6000, 0); local < 0.9 || gap > balancingBegins {
		t.Error("writers on all servers must have local replicas and even disks")
	}
	if _, gap := placeOnSix(t, 1, 6000, 0); gap > balancingBegins {
		t.Error("a single writer has made the disks uneven")
	}
	if local, _ := placeOnSix(t, 1, 30, 2*localQueue); local > 0.5 {
		t.Error("a busy disk was preferred")
	}
}
