package stream

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Writers alone, without balancing, use the space that status promises.
func TestUnequalDisksFillTogether(t *testing.T) {
	const total, size = 1 << 40, 1 << 30
	for _, segments := range [][]int64{{100, 100, 100, 900}, {100, 100, 100, 900, 900}, {50, 100, 150, 200, 250, 300}} {
		c := newFakeCluster(t, len(segments))
		c.change(func(st *catalog.State) {
			for a, rec := range st.Nodes {
				rec.Report.Total, rec.Report.Free = total, segments[a-1]*size+atoll.ReservesFor(total).Users
				st.Nodes[a] = rec
				for b := a - 1; b > 0; b-- {
					for d := b - 1; d > 0; d-- {
						id := atoll.CopysetID(100*a + 10*b + d)
						st.Copysets[id] = catalog.Copyset{ID: id, Nodes: []atoll.NodeID{d, b, a}}
					}
				}
			}
		})
		left, written := slices.Clone(segments), int64(0)
		for full := []atoll.NodeID{}; len(left)-len(full) >= 3; written++ {
			set, err := c.view.Pick(t.Context(), catalog.Policy{Replicas: 3}, full)
			if err != nil {
				t.Fatal(err)
			}
			c.view.Account(set.ID, size)
			for _, id := range set.Nodes {
				left[id-1]--
				if left[id-1] == 0 {
					full = append(full, id)
				}
			}
		}
		promised := catalog.Holds(segments, 3)
		if written < promised*93/100 {
			t.Errorf("disks for %v segments took %d of %d", segments, written, promised)
		}
	}
}
