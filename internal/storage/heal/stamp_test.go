package heal

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// listedNode counts the calls of List.
type listedNode struct {
	Node
	lists atomic.Int64
}

func (n *listedNode) List(ctx context.Context, after atoll.SegmentID, max int) ([]wire.SegmentInfo, error) {
	n.lists.Add(1)
	return n.Node.List(ctx, after, max)
}

func TestIdleNodeIsNotListed(t *testing.T) {
	withDrain(t, func(d *drain) {
		d.must(d.medium.Close(d.t.Context())) // A primary lists its segments too.
		id := d.set.Nodes[0]
		node := &listedNode{Node: d.Node(id)}
		d.owner.Nodes.AddLocal(id, node)
		h := Open(Options{Catalog: d.owner.Catalog, Nodes: d.owner.Nodes, Grace: time.Minute, Local: func() map[atoll.NodeID]Node { return map[atoll.NodeID]Node{id: node} }})
		defer h.Close()
		heldLater := func() (bytes int64) {
			time.Sleep(200 * time.Second)
			var r catalog.NodeReport
			h.Report(id, &r)
			for _, set := range r.Sets {
				bytes += set.Bytes
			}
			return bytes
		}
		held := heldLater()
		node.lists.Store(0)
		if heldLater() != held || node.lists.Load() != 0 {
			d.t.Errorf("an idle node was listed %d times", node.lists.Load())
		}

		extra := atoll.SegmentID{Medium: d.seg.Medium, Ordinal: 100, Copyset: d.set.ID}
		d.must(node.Create(d.t.Context(), extra, 1, 64))
		if heldLater() != held+64*atoll.BlockSize {
			d.t.Error("a new segment is not reported")
		}
		d.must(node.Delete(d.t.Context(), extra, 1))
		if heldLater() != held {
			d.t.Error("a deleted segment is still reported")
		}

		defer d.run().Close()
		if heldLater(); d.holds(id) {
			d.t.Error("the node has left the copyset, and keeps its replica")
		}
	})
}
