package medium

import (
	"context"
	"errors"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// sealMissed seals whole replicas of sealed segments. A writer that gives a segment up records its length
// first, and then notifies the replicas only once. A replica that misses the seal is not listed as
// unverified, and would hold up the repair of its copyset. before is the head from before the listing.
func (m *Medium) sealMissed(ctx context.Context, before catalog.Head, copies []stream.Copy) {
	for _, c := range copies {
		if c.Sealed || c.Seg.Ordinal >= before.Next || unsealedOrdinal(before, c.Seg.Ordinal) {
			continue
		}
		length := m.verifiedLength(c)
		if length == 0 || ctx.Err() != nil || !m.Serves() {
			continue
		}
		err := m.sealReplica(ctx, c, length)
		if errors.Is(err, atoll.ErrGap) || errors.Is(err, atoll.ErrCorrupt) {
			m.doubt(catalog.Sealed{Seg: c.Seg, Length: length}, c.Node)
		}
		m.log.Info("replica had missed its seal", "medium", m.id, "seg", c.Seg, "node", c.Node, "err", err)
	}
}

func (m *Medium) sealReplica(ctx context.Context, c stream.Copy, length atoll.BlockNo) error {
	if c.Damaged { // It has to be read back first.
		return atoll.ErrCorrupt
	}
	node, err := m.opts.Nodes.Node(c.Node)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	return node.Seal(ctx, c.Seg, m.epoch, length)
}

// verifiedLength returns the sealed length of a replica that has acknowledged all of it, else 0.
func (m *Medium) verifiedLength(c stream.Copy) atoll.BlockNo {
	if members, err := m.opts.Nodes.Members(c.Seg); err != nil || !slices.Contains(members, c.Node) {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.table.at(c.Seg.Ordinal)
	if s == nil {
		return 0
	}
	st, lane, copyset := s.get()
	if st != stateLive || lane == catalog.Shards || copyset != c.Seg.Copyset {
		return 0
	}
	if r := m.table.rare[c.Seg.Ordinal]; r != nil && slices.Contains(r.unverified, c.Node) {
		return 0
	}
	return s.length
}
