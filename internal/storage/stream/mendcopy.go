package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// MendCopy is Mend for one copy, or shard, on a node that is a member of its
// copyset: for who looks after a node and not after a medium. What the node has of
// the segment is read where it lies, and damaged blocks are put right by others. A
// sealed copy whose file is lost is made anew, if all others are sealed at one
// length; else that is left to the medium's owner. ErrNotExist when the node has no
// such segment any more.
func (n *Nodes) MendCopy(ctx context.Context, seg atoll.SegmentID, id atoll.NodeID) (sum Mended, err error) {
	members, err := n.Members(seg)
	if err != nil {
		return sum, err
	}
	node, err := n.Node(id)
	if err != nil {
		return sum, err
	}
	v, err := verifyInBackground(ctx, node, seg)
	if errors.Is(err, atoll.ErrCorrupt) {
		return n.refill(ctx, seg, members, id, err)
	}
	if err != nil {
		return sum, fmt.Errorf("repair segment %v on node %v: %w", seg, id, err)
	}
	sum.Checked = int64(v.Blocks)
	if len(v.Damaged) == 0 {
		return sum, nil
	}
	own, there, err := ReplicaOn(ctx, node, seg)
	if err != nil || !there {
		// Deleted meanwhile: what was read may have been another segment's.
		return Mended{}, fmt.Errorf("repair segment %v on node %v: %w", seg, id, errors.Join(err, atoll.ErrNotExist))
	}
	var length atoll.BlockNo
	if !own.Sealed {
		length = n.sealedLength(ctx, seg, members)
	}
	if v = upTo(v, length); len(v.Damaged) == 0 {
		return sum, nil
	}
	sum.Damaged = damagedBlocks(v)
	repair, err := n.runRepairer(ctx, seg, members, id)
	if err == nil {
		sum, err = n.repairRuns(ctx, seg, length, node, id, v, repair)
	}
	if err != nil {
		return sum, fmt.Errorf("repair segment %v on node %v: %w", seg, id, err)
	}
	return sum, nil
}

// sealedLength returns the greatest length at which a member has sealed a segment, 0 if none
// that answers has.
func (n *Nodes) sealedLength(ctx context.Context, seg atoll.SegmentID, members []atoll.NodeID) (length atoll.BlockNo) {
	for _, id := range members {
		if node, err := n.Node(id); err == nil {
			if c, there, _ := ReplicaOn(ctx, node, seg); there && c.Sealed {
				length = max(length, c.Length)
			}
		}
	}
	return length
}

// ReplicaOn returns what a node lists of a segment, if it has it.
func ReplicaOn(ctx context.Context, node wire.Node, seg atoll.SegmentID) (c wire.SegmentInfo, there bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	before := seg
	before.Copyset--
	list, err := node.List(ctx, before, 1)
	if err != nil || len(list) == 0 || list[0].Seg != seg {
		return c, false, err
	}
	return list[0], true, nil
}

// runRepairer returns what repairs a damaged run of a copy, or of a shard if that is what the others
// have. What is left the caller sees by verifying again.
func (n *Nodes) runRepairer(ctx context.Context, seg atoll.SegmentID, members []atoll.NodeID, id atoll.NodeID) (func(wire.Run) error, error) {
	shape, coded, err := n.ShapeOf(ctx, seg)
	if err != nil {
		return nil, err
	}
	if !coded {
		return func(r wire.Run) error { return n.mendRun(ctx, seg, members, id, r) }, nil
	}
	ids, err := n.shards(seg, shape)
	if err != nil {
		return nil, err
	}
	m, err := n.mender(ctx, seg, shape, slices.Index(ids, id), id)
	if err == nil { // A repair must not mix two shards.
		err = m.own(ctx)
	}
	if err != nil {
		return nil, err
	}
	return func(r wire.Run) error { return n.ifLate(m.mend(ctx, r), ids...) }, nil
}

// refill makes a sealed copy anew whose file its node has lost.
func (n *Nodes) refill(ctx context.Context, seg atoll.SegmentID, members []atoll.NodeID, id atoll.NodeID, cause error) (Mended, error) {
	s := catalog.Sealed{Seg: seg}
	var epoch atoll.Epoch
	var from []atoll.NodeID
	for _, m := range members {
		node, err := n.Node(m)
		if err != nil || m == id {
			continue
		}
		c, there, err := ReplicaOn(ctx, node, seg)
		if err != nil || !there {
			continue
		}
		if !c.Sealed || s.Length != 0 && c.Length != s.Length {
			return Mended{}, fmt.Errorf("segment %v on node %v is left to its primary: %w", seg, id, cause)
		}
		if s.Length = c.Length; epoch == 0 || c.Epoch < epoch {
			epoch = c.Epoch
		}
		if !c.Damaged {
			from = append(from, m)
		}
	}
	lost := Mended{Checked: int64(s.Length), Damaged: int64(s.Length)}
	if len(from) == 0 {
		return lost, fmt.Errorf("segment %v on node %v is lost and no other has it now: %w", seg, id, cause)
	}
	if err := n.Replicate(ctx, s, epoch, from, id); err != nil {
		return lost, err
	}
	lost.Repaired = lost.Damaged
	n.countMended(lost.Repaired, 0)
	n.log.Info("replica rebuilt", "seg", seg, "node", id, "len", s.Length)
	return lost, nil
}
