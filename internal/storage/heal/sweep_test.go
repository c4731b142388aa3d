package heal

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A node that has left a copyset evicts its copy of a dropped segment, which the members
// never get, and keeps any other that only it holds.
func TestDroppedStrayIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 4)
		defer c.Close()
		o, ctx := c.Owner("a"), t.Context()
		rec := o.Create("closed", 64)
		set, err := o.Catalog.EnsureCopyset(ctx, []atoll.NodeID{1, 2, 3})
		if err != nil {
			t.Fatal(err)
		}
		dropped := atoll.SegmentID{Medium: rec.ID, Ordinal: 1, Copyset: set.ID}
		needed := atoll.SegmentID{Medium: rec.ID, Ordinal: 2, Copyset: set.ID}
		for _, seg := range []atoll.SegmentID{dropped, needed} {
			if err := c.Node(4).Create(ctx, seg, 1, 64); err != nil {
				t.Fatal(err)
			}
		}
		head, err := o.Catalog.Head(ctx, rec.ID)
		if err == nil {
			head.Next, head.Dropped = 3, []atoll.SegmentID{dropped}
			_, err = o.Catalog.SwapHead(ctx, head)
		}
		if err != nil {
			t.Fatal(err)
		}
		h := Open(Options{Catalog: o.Catalog, Nodes: o.Nodes, Local: func() map[atoll.NodeID]Node { return map[atoll.NodeID]Node{4: c.Node(4)} }})
		defer h.Close()
		time.Sleep(15 * time.Minute)
		list, err := o.Nodes.ListNode(ctx, 4, nil)
		var left []atoll.SegmentID
		for _, s := range list {
			left = append(left, s.Seg)
		}
		if err != nil || !slices.Equal(left, []atoll.SegmentID{needed}) {
			t.Fatalf("the node holds %v, %v; want only %v", left, err, needed)
		}
	})
}

// A disk that hangs can complete a creation after the medium has been deleted.
func TestMemberEvictsEmptyOrphan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		o, ctx := c.Owner("a"), t.Context()
		set, err := o.Catalog.EnsureCopyset(ctx, []atoll.NodeID{1, 2, 3})
		if err != nil {
			t.Fatal(err)
		}
		needed := atoll.SegmentID{Medium: o.Create("live", 64).ID, Ordinal: 1, Copyset: set.ID}
		orphan := atoll.SegmentID{Medium: needed.Medium + 1, Ordinal: 1, Copyset: set.ID}
		for _, seg := range []atoll.SegmentID{needed, orphan} {
			if err := c.Node(1).Create(ctx, seg, 1, 64); err != nil {
				t.Fatal(err)
			}
		}
		h := Open(Options{Catalog: o.Catalog, Nodes: o.Nodes, Local: func() map[atoll.NodeID]Node { return map[atoll.NodeID]Node{1: c.Node(1)} }})
		defer h.Close()
		time.Sleep(15 * time.Minute)
		if list, err := o.Nodes.ListNode(ctx, 1, nil); err != nil || len(list) != 1 || list[0].Seg != needed {
			t.Fatalf("the node holds %v, %v; want only %v", list, err, needed)
		}
	})
}
