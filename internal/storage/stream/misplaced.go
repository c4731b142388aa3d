package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// A node may leave a copyset and join it again at another position. If its disk or the catalog then goes back in time,
// it holds a misplaced shard: one with valid checksums that belongs to another position.

// shardHeader returns a header that says which shard a node holds: the first, or the second if that one is damaged.
func shardHeader(ctx context.Context, node wire.Node, seg atoll.SegmentID) (segment.Header, error) {
	h, err := headerAt(ctx, node, seg, 0)
	if errors.Is(err, atoll.ErrCorrupt) {
		if second, bad := headerAt(ctx, node, seg, segment.ShardBatch+1); bad == nil {
			return second, nil
		}
	}
	return h, err
}

// shardOn reads which shard of a coded segment a node holds.
func (n *Nodes) shardOn(ctx context.Context, seg atoll.SegmentID, id atoll.NodeID) (s segment.Shape, shard int, err error) {
	node, err := n.Node(id)
	if err != nil {
		return s, 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	h, err := shardHeader(ctx, node, seg)
	if err != nil {
		return s, 0, err
	}
	s, shard, coded, err := segment.ParseShard(h)
	if err == nil && !coded {
		err = fmt.Errorf("segment %v is not coded: %w", seg, atoll.ErrCorrupt)
	}
	return s, shard, err
}

// HasMisplacedShard reports whether a member holds the shard of another position.
func (n *Nodes) HasMisplacedShard(ctx context.Context, seg atoll.SegmentID, id atoll.NodeID) (bool, error) {
	s, shard, err := n.shardOn(ctx, seg, id)
	if err != nil {
		return false, err
	}
	ids, err := n.shards(seg, s)
	return err == nil && slices.Contains(ids, id) && ids[shard] != id, err
}

// CanRebuild reports whether enough other members hold their own shards to rebuild that of a node. It has those shards read back.
func (n *Nodes) CanRebuild(ctx context.Context, seg atoll.SegmentID, id atoll.NodeID) bool {
	s, coded, err := n.ShapeOf(ctx, seg)
	if err != nil || !coded {
		return false
	}
	ids, _ := n.shards(seg, s)
	whole := 0
	for want, other := range ids {
		node, err := n.Node(other)
		if err != nil || other == id || whole == s.Data {
			continue
		}
		if _, shard, err := n.shardOn(ctx, seg, other); err == nil && (shard == want || s.Data == 1) && readBack(ctx, node, seg, s.Length()) == nil {
			whole++
		}
	}
	return whole >= s.Data
}

// confirmShard fails if a node that is not known to be current holds another shard than the reader expects (heal H9).
func (r *codedReader) confirmShard(ctx context.Context, p *peer, want int) error {
	st := r.n.State()
	counter := st.Nodes[p.id].Counter
	if r.shape.Data == 1 || !counter.Reverted && counter.Complete >= st.Generation { // All shards of a code 1+M are equal.
		return nil
	}
	began := p.load.begin(r.n.epoch)
	_, shard, err := r.n.shardOn(ctx, r.seg, p.id)
	p.load.end(r.n.epoch, began, atoll.BlockSize)
	if err == nil && shard != want {
		err = fmt.Errorf("it holds shard %d, and awaits repair: %w", shard, atoll.ErrUnavailable)
	}
	return err
}
