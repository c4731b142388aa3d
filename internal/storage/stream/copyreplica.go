package stream

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// CopyReplica copies a replica or a shard as it is to another node, seals it there and reads it back. Neither node
// has to be a member of the segment's copyset. It continues a copy that was interrupted.
func (n *Nodes) CopyReplica(ctx context.Context, from Copy, to atoll.NodeID, epoch atoll.Epoch) error {
	err := n.completeOne(ctx, catalog.Sealed{Seg: from.Seg, Length: from.Length}, epoch, []atoll.NodeID{from.Node}, to)
	if err != nil {
		return fmt.Errorf("copy segment %v from node %v to node %v: %w", from.Seg, from.Node, to, err)
	}
	return nil
}
