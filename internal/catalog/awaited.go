package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// AwaitNode records a node that joined after a restored backup was taken, and has not registered since. The node
// counts as down until its disk takes the record over, or an operator removes it. A known node is left alone.
func (c *NodeRecords) AwaitNode(ctx context.Context, id atoll.NodeID, host string) error {
	ctx, done := bound(ctx)
	defer done()
	var last uint32
	rev, err := c.readOptional(ctx, keyLastNode, &last)
	if err != nil {
		return fmt.Errorf("await node %v: %w", id, err)
	}
	w := c.mark()
	return c.changeState(ctx, w, Txn{
		If: []Cmp{comparing(), {Key: nodeKey(id)}, {Key: keyLastNode, Rev: rev}},
		Then: []Op{
			{Key: nodeKey(id), Value: encode(w, Node{ID: id, Host: host, State: NodeActive, Created: now()})},
			{Key: keyLastNode, Value: encode(w, max(last, uint32(id)))},
		},
		Read: []string{nodeKey(id)},
	})
}

// awaitedRev returns the revision of the record that AwaitNode has written for a node, or 0 if there is none.
func (c *NodeRecords) awaitedRev(ctx context.Context, id atoll.NodeID) (int64, error) {
	got, err := c.read(ctx, nodeKey(id))
	if err != nil || got[0].Mod == 0 {
		return 0, err
	}
	n, err := decodeNode(got[0])
	switch {
	case err != nil || !n.Disk.IsZero():
		return 0, err
	case n.State == NodeRemoved:
		return 0, fmt.Errorf("node %v was removed from the cluster: %w", id, atoll.ErrIdentity)
	}
	return got[0].Mod, nil
}
