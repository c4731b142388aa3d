package node

import (
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// An earlier copy of a disk looks intact, but may lack segments and the ends of its unsealed ones. Until it is
// refilled, the node gives recovery no evidence about either.

// Writes returns a number that grows whenever the node appends, or changes the state of a segment.
func (n *Node) Writes() uint64 {
	n.states.mu.Lock()
	defer n.states.mu.Unlock()
	return n.states.mu.queued + uint64(n.appended.Load())
}

// Reverted reports whether the node was opened with Options.Reverted, and TrustAll has not been called since.
func (n *Node) Reverted() bool { return n.reverted.Load() }

// TrustAll ends Reverted.
func (n *Node) TrustAll() { n.reverted.Store(false) }

// Trust lets a reverted node report a replica as it is, so that it can be completed. The caller knows that the
// segment's length is recorded, so no recovery will ask for it.
func (n *Node) Trust(id atoll.SegmentID) {
	if s, err := n.lookup(id); err == nil {
		s.predatesOpen.Store(false)
	}
}

// MayHaveLost reports whether a reverted node may have lost some or all of a segment.
func (n *Node) MayHaveLost(id atoll.SegmentID) bool {
	if !n.Reverted() {
		return false
	}
	s, err := n.lookup(id)
	if err != nil {
		return true
	}
	_, sealed := s.sealedAt()
	return !sealed && s.predatesOpen.Load()
}

// graded returns a segment's tail as the node may report it.
func (n *Node) graded(id atoll.SegmentID, t wire.Tail) wire.Tail {
	if n.MayHaveLost(id) {
		t.Grade = wire.Unknown
	}
	return t
}
