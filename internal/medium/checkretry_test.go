package medium_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// lateSource verifies its replicas, and times out when it is asked for their blocks.
type lateSource struct{ wire.Node }

func (lateSource) Read(context.Context, atoll.SegmentID, atoll.BlockNo, []byte) error {
	return atoll.ErrTimeout
}

func (lateSource) Fetch(context.Context, atoll.SegmentID, atoll.BlockNo, int) (*host.Buffer, error) {
	return nil, atoll.ErrTimeout
}

// sealedToy returns an open medium with one sealed segment of data on nodes 1 to 3.
func sealedToy(t *testing.T, o *mediumtest.Owner) (*toy, catalog.Sealed) {
	t.Helper()
	rec := o.Create("toy", 64)
	k := openToy(t, o, rec.ID)
	for i := range uint64(12) {
		must(t, k.put(i, i))
	}
	must(t, k.m.Roll(t.Context(), catalog.Hot))
	time.Sleep(2 * time.Second)
	list, err := medium.RecordedSegments(t.Context(), o.Options(), rec.ID)
	must(t, err)
	return k, list[0]
}

func TestLateSourceIsNoLoss(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k, s := sealedToy(t, o)
		for _, id := range []atoll.NodeID{1, 3} {
			must(t, c.Disk(id).Corrupt(node.SegmentsDir+"/"+s.Seg.String()+".seg", 3*atoll.BlockSize+100, 1))
		}
		o.Nodes.AddLocal(2, lateSource{c.Node(2)})
		_, bad := k.m.Mend(t.Context())
		if err := errors.Join(bad...); err == nil || errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("a check whose only sound source is late: %v", err)
		}
		must(t, c.Node(1).Evict(t.Context(), s.Seg))
		err := o.Nodes.Replicate(t.Context(), s, k.m.Epoch(), []atoll.NodeID{2, 3}, 1)
		if err == nil || errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("a copy whose only sound source is late: %v", err)
		}
	})
}

func TestCheckCoversUnverifiedReplicas(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		k, s := sealedToy(t, c.Owner("a"))
		must(t, c.Node(1).Evict(t.Context(), s.Seg))
		c.Disk(1).Inject(host.Rule{Ops: host.OpCreate, Err: atoll.ErrNoSpace})
		for range 2 { // The first check lists the replica as unverified.
			if _, bad := k.m.Mend(t.Context()); len(bad) == 0 || errors.Is(errors.Join(bad...), atoll.ErrCorrupt) {
				t.Fatalf("a check while a replica cannot be made: %v", bad)
			}
		}
		c.Disk(1).Heal()
		c.Kill(1)
		c.Restart(1)
		_, bad := k.m.Mend(t.Context())
		must(t, errors.Join(bad...))
		if v, err := c.Node(1).Verify(t.Context(), s.Seg); err != nil || v.Blocks != s.Length || k.m.Shortfall().Unverified > 0 {
			t.Errorf("after a check without findings, the replica has %+v, %v", v, err)
		}
	})
}

func TestRequestedNoteIsRetried(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k, s := sealedToy(t, o)
		for _, id := range c.IDs() {
			c.Kill(id)
		}
		must(t, k.m.Update(t.Context(), func(m *catalog.Medium) { m.Props = map[string]string{"note": "the only copy of this text"} }))
		k.m.NoteRecordSoon()
		time.Sleep(2 * time.Minute)
		for _, id := range c.IDs() {
			c.Restart(id)
		}
		time.Sleep(2 * time.Minute)
		if len(c.Holding([]byte("the only copy of this text"))) == 0 {
			t.Errorf("the log of medium %v lacks its record", s.Seg.Medium)
		}
	})
}
