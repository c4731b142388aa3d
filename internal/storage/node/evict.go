package node

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Evict removes a segment whose copyset does not have this node as a member any
// more, and of which the caller knows that every member holds it. Unlike after
// Delete, the node takes the segment back under the same epoch, should it become
// a member again; appends of older epochs stay fenced. Absent is no error.
//
// It writes no tombstone, which would refuse the segment after a crash. The file may
// come back then (S3), so it is removed whole and never becomes a slot.
func (n *Node) Evict(ctx context.Context, id atoll.SegmentID) error {
	if err := n.control(ctx, id); err != nil {
		return fmt.Errorf("evict segment %v: %w", id, err)
	}
	defer n.done(id)
	s, err := n.lookup(id)
	if err != nil {
		return nil
	}
	s.mu.Lock()
	epoch, missing := max(s.mu.st.epoch, s.mu.tail.epoch), s.mu.missing
	s.mu.Unlock()
	if err := n.putState(state{id: id, epoch: epoch}); err != nil {
		return fmt.Errorf("evict segment %v: %w", id, err)
	}
	s.evicted = true
	if err := n.remove(ctx, s); err != nil {
		return err
	}
	if missing { // The file may only have failed to open.
		_ = n.fs.Remove(segmentPath(id))
	}
	if err := n.fs.SyncDir(segmentsDir); err != nil {
		n.diskFailed(err)
		return fmt.Errorf("evict segment %v: %w", id, err)
	}
	return nil
}

// FencedAt returns the epoch below which the node refuses a segment. It outlives an eviction (S9).
func (n *Node) FencedAt(id atoll.SegmentID) atoll.Epoch {
	st, _ := n.states.get(id)
	return st.epoch
}
