package heal

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// distantNode lists 60 segments, one for each call.
type distantNode struct {
	wire.Node
	delay time.Duration
}

func (n distantNode) List(ctx context.Context, after atoll.SegmentID, _ int) ([]wire.SegmentInfo, error) {
	if err := retry.Sleep(ctx, n.delay); err != nil || after.Ordinal == 60 {
		return nil, err
	}
	return []wire.SegmentInfo{{Seg: atoll.SegmentID{Ordinal: after.Ordinal + 1}}}, nil
}

func TestListingTimesOutOnlyWithoutProgress(t *testing.T) {
	for delay, want := range map[time.Duration]int{time.Second: 60, time.Minute: 0} {
		withDrain(t, func(d *drain) {
			d.owner.Nodes.AddLocal(d.replacement, distantNode{d.Node(d.replacement), delay})
			h := Open(Options{Catalog: d.owner.Catalog, Nodes: d.owner.Nodes, Local: func() map[atoll.NodeID]Node { return nil }})
			defer h.Close()
			got := h.list(d.t.Context(), []atoll.NodeID{d.replacement}, func(wire.SegmentInfo) bool { return true })[d.replacement]
			if len(got) != want {
				d.t.Errorf("with %v for each page: %d segments, want %d", delay, len(got), want)
			}
		})
	}
}
