package stream

import (
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The assertions in this file check the cores' decisions against what was sent to the nodes and what they
// answered. Those that run for every batch have constant messages, so that they allocate nothing.

// segmentProgress is how far a segment's batches have come.
type segmentProgress struct {
	sent, acknowledged atoll.BlockNo
	durable            [atoll.MaxCopies]atoll.BlockNo // Each replica has answered for a batch that ends there.
}

// assertSend checks and notes that a batch goes to the blocks from at to end.
func (w *Writer) assertSend(s *writerSeg, at, end atoll.BlockNo) {
	atoll.Assert(at == s.reached.sent, "EN1: a batch does not begin where the one before it ends")
	atoll.Assert(s.id.Ordinal >= w.lastUsed, "W3: a batch goes to a segment that the writer has left")
	atoll.Assert(len(s.nodes) >= w.core.cfg.minCopies, "W6: a batch goes to fewer replicas than the minimum")
	s.reached.sent = end
}

// assertAck checks and notes that a batch is acknowledged, whose last entry is given.
func (w *Writer) assertAck(last *Entry) {
	i := slices.IndexFunc(w.segs, func(s *writerSeg) bool { return s.id == last.seg })
	atoll.Assert(i >= 0, "W2: a batch is acknowledged after its segment's seal")
	s, end := w.segs[i], last.first+atoll.BlockNo(last.blocks)
	atoll.Assert(slices.Min(s.reached.durable[:len(s.nodes)]) >= end, "W1: a batch is acknowledged that a replica lacks")
	atoll.Assert(end > s.reached.acknowledged, "W1: batches are acknowledged out of order")
	s.reached.acknowledged = end
}

// assertSeal checks the length at which a segment is sealed. That of an abandoned one is 0.
func (w *Writer) assertSeal(fx effect) {
	s := w.seg(fx.seg)
	atoll.Assert(fx.at >= s.reached.acknowledged, "W2: segment %v is sealed at %d, but acknowledged up to %d", s.id, fx.at, s.reached.acknowledged)
}

// assertLength checks the length that a recovery has decided on.
func (r *recoverCore) assertLength() {
	for _, i := range r.targets() {
		sealed := r.copies[r.source].tail.Sealed
		atoll.Assert(sealed || r.lengthOf(i) <= r.length, "R2: segment %v ends at %d, but node %v has %d blocks", r.seg, r.length, r.nodes[i], r.lengthOf(i))
	}
}

// assertListed checks that a recovery lists every replica that it has not sealed.
func (r *recoverCore) assertListed(unverified []atoll.NodeID) {
	for i, id := range r.nodes {
		listed := slices.Contains(unverified, id)
		atoll.Assert(listed || r.copies[i].state == copySealed, "R3: the replica of segment %v on node %v is neither sealed nor listed", r.seg, id)
	}
}
