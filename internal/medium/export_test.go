package medium

import (
	"context"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Registry returns what the lanes' writers use.
func (m *Medium) Registry() stream.Registry { return registry{m} }

// RegisterShards is the first step of encoding.
func (m *Medium) RegisterShards(ctx context.Context, set atoll.CopysetID, size atoll.BlockNo) (atoll.SegmentID, error) {
	return m.registerShards(ctx, set, size, 0)
}

// ForgetDropped empties the head's list as a manifest does whose answer is lost.
func (m *Medium) ForgetDropped(ctx context.Context) error {
	return m.own.change(ctx, func(h catalog.Head) (catalog.Head, error) {
		h.Dropped = nil
		return h, nil
	})
}

// WriteNote repeats a head in the log, as the primary does when it has read that head a moment before.
func (m *Medium) WriteNote(ctx context.Context, h catalog.Head) error {
	_, err := m.appendOwn(ctx, catalog.Hot, kindNote, uint64(h.Epoch), encodeNote(&h, m.noted(h)))
	return err
}

// MarkUnverified lists a node's replicas as not known to be whole, as if the node had missed their seals.
func (m *Medium) MarkUnverified(id atoll.NodeID) {
	for _, s := range m.mendable() {
		m.doubt(s, id)
	}
}
