package maintenance

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A dead copyset keeps its members while a medium has data there, because they may come back. An empty one
// gets a live member, but only once its move is settled.
func TestOnlyEmptyCopysetsAreReassigned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := mediumtest.NewCluster(t, 4), t.Context()
		defer c.Close()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		o := c.Owner("primary")
		cat, m := o.Catalog, o.Open(o.Create("data", 32).ID)
		must(m.Replay(ctx, func(medium.Record) error { return nil }))
		must(m.Checkpoint(ctx, m.Mark(ctx), nil))
		must(m.Close(ctx))
		used := cat.State().Copysets[m.Copysets()[0].ID]
		empty, err := cat.EnsureCopyset(ctx, used.Nodes[:1])
		must(err)
		w := &Worker{cat: cat, nodes: o.Nodes, leads: func() bool { return true }}
		step := func(set catalog.Copyset) catalog.Copyset {
			must(w.reassignOnce(ctx))
			must(w.reassignOnce(ctx))
			return cat.State().Copysets[set.ID]
		}
		remove := func(id atoll.NodeID) { must(cat.SetNodeState(ctx, id, catalog.NodeRemoved)) }

		remove(used.Nodes[0])
		empty = step(empty)
		if len(empty.Moves) != 1 {
			t.Fatalf("before it is settled: %+v", empty)
		}
		_, err = cat.SettleMove(ctx, empty, empty.Moves[0].New)
		must(err)
		if now := step(empty); slices.Equal(now.Nodes, empty.Nodes) {
			t.Errorf("the empty copyset: %+v", now)
		}
		remove(used.Nodes[1])
		remove(used.Nodes[2])
		if now := step(used); now.Rev != used.Rev {
			t.Errorf("the copyset with data: %+v", now)
		}
	})
}
