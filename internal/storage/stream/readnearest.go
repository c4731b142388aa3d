package stream

import (
	"context"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ReadNearest is ReadSums for a gateway, which needs its link for its clients and can fall back on the primary. It
// keeps to a sound local replica however long its queue is, and leaves out the replicas that are unlikely to answer.
// It ends with ctx even if a local disk hangs.
func (n *Nodes) ReadNearest(ctx context.Context, seg atoll.SegmentID, block atoll.BlockNo, dst []byte, sums []uint32) error {
	members, err := n.Members(seg)
	if err != nil {
		return err
	}
	var order [atoll.MaxCopies]*peer
	peers := order[:n.order(seg, members, &order)]
	peers = slices.DeleteFunc(peers, func(p *peer) bool { return n.unresponsive(p, len(dst)) })
	local := slices.IndexFunc(peers, func(p *peer) bool { return p.local })
	if local > 0 && n.sound(peers[local].id) {
		first := peers[local]
		copy(peers[1:], peers[:local])
		peers[0] = first
	}
	n.hedges.earn(len(dst))
	// It takes no loan, because a read that forfeits one drives the others from its disk.
	return n.readAny(ctx, peers, nil, seg, block, dst, sums, nil, len(members)-len(peers))
}

// unresponsive reports whether a read of so many bytes would probably hang. At a local disk it would keep its buffer.
func (n *Nodes) unresponsive(p *peer, bytes int) bool {
	if p.local {
		return p.load.reading.Load() > 0 && p.load.stuck(n.epoch, bytes)
	}
	return n.outOfReach(p)
}

// sound reports whether a node is neither suspected nor much slower than its peers.
func (n *Nodes) sound(id atoll.NodeID) bool {
	suspect, _ := n.doubt(id, time.Now(), Ordinary)
	slow, _ := n.State().Slow()
	return !suspect && !slices.Contains(slow, id)
}
