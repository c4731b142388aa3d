package heal

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// A disk goes back to a time when its node had another position in a copyset.
func TestMisplacedShardIsNotReadAndIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, c := t.Context(), mediumtest.NewCluster(t, 3)
		defer c.Close()
		o := c.Owner("healer")
		rec := o.Create("disk", 1024)
		m := o.Open(rec.ID)
		epoch := m.Epoch()
		must(m.Close(ctx))
		set, err := o.Nodes.PickCoded(ctx, 2, 1)
		must(err)
		seg, shape := atoll.SegmentID{Medium: rec.ID, Ordinal: 99, Copyset: set.ID}, segment.ShapeFor(2, 1, 8)
		data := make([]byte, shape.Blocks().Bytes())
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		must(o.Nodes.Encode(ctx, stream.Encoding{Seg: seg, Epoch: epoch, Shape: shape, Read: func(_ context.Context, b atoll.BlockNo, dst []byte) error {
			copy(dst, data[b.Bytes():])
			return nil
		}}))
		holder := func(shard int) atoll.NodeID { return set.Nodes[shape.MemberOf(seg.Ordinal, shard)] }
		id, node := holder(0), c.Node(holder(0))
		misplaced := func() bool {
			is, err := o.Nodes.HasMisplacedShard(ctx, seg, id)
			must(err)
			return is
		}
		read := func() error {
			got := make([]byte, len(data))
			err := o.Nodes.ReadCoded(ctx, seg, shape, 0, got, nil)
			if err == nil && !bytes.Equal(got, data) {
				t.Fatal("a read returned the bytes of another shard")
			}
			return err
		}

		// The node gets shard 1 from the holder of it, as it is.
		must(node.Evict(ctx, seg))
		must(o.Nodes.CopyReplica(ctx, stream.Copy{Node: holder(1), SegmentInfo: replicaOn(t, c, holder(1), seg)}, id, epoch))
		c.MarkReverted(id)
		time.Sleep(time.Second)
		must(read())

		sealed := func(context.Context, atoll.MediumID) ([]catalog.Sealed, error) {
			return []catalog.Sealed{{Seg: seg, Length: shape.Length(), Coded: true}}, nil
		}
		h := &Healer{opts: Options{Catalog: o.Catalog, Nodes: o.Nodes, Sealed: sealed}, log: slog.New(slog.DiscardHandler)}
		h.mu.lacks = map[atoll.NodeID]*catalog.Lack{}
		r := &refiller{h: h, id: id, node: node, pacer: &limiter{rate: h.repairRate}}
		refill := func() error {
			head, err := o.Catalog.Head(ctx, rec.ID)
			must(err)
			head.Summary = nil // The medium's own records do not list the segment.
			return r.refillMedium(ctx, head, head.Next)
		}

		// The misplaced shard may be the last of its kind, so it stays while the others do not suffice.
		c.Kill(holder(1))
		if read() == nil || refill() == nil || !misplaced() {
			t.Fatal("with one right shard of two, the read or the refill did not fail, or the shard is gone")
		}
		c.Restart(holder(1))
		time.Sleep(time.Minute)
		must(refill())
		if misplaced() {
			t.Fatal("the refill left the misplaced shard")
		}
		c.Kill(holder(1))
		must(read())
	})
}

func replicaOn(t *testing.T, c *mediumtest.Cluster, id atoll.NodeID, seg atoll.SegmentID) wire.SegmentInfo {
	t.Helper()
	info, there, err := stream.ReplicaOn(t.Context(), c.Node(id), seg)
	if !there {
		t.Fatalf("node %v lacks segment %v: %v", id, seg, err)
	}
	return info
}
