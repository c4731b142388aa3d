package heal

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// serverMedia implements Media as a server does.
type serverMedia struct{ opts medium.Options }

func (s serverMedia) Settle(ctx context.Context, id atoll.MediumID) error {
	_, err := medium.Settle(ctx, s.opts, id)
	return err
}

func (s serverMedia) Lengths(ctx context.Context, id atoll.MediumID, segs []atoll.SegmentID) (map[atoll.SegmentID]atoll.BlockNo, error) {
	return medium.RecordedLengths(ctx, s.opts, id, segs)
}

func (s serverMedia) sealed(ctx context.Context, id atoll.MediumID) ([]catalog.Sealed, error) {
	return medium.RecordedSegments(ctx, s.opts, id)
}

// A primary deletes a replica that it cannot complete, and may end before it has recorded that.
func TestRefillOfDeletedReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, c := t.Context(), mediumtest.NewCluster(t, 3)
		defer c.Close()
		primary, healer := c.Owner("primary"), c.Owner("healer")
		rec := primary.Create("disk", 1024)
		m := primary.Open(rec.ID)
		v, err := volume.Open(ctx, volume.OnMedium(m), volume.Options{})
		must(err)
		must(v.Write(ctx, nil, []byte("data"), 0, true))
		must(v.Close(ctx))
		must(m.Roll(ctx, catalog.Hot))
		time.Sleep(time.Second) // The seal reaches the head.
		media, node := serverMedia{healer.Options()}, c.Node(3)
		recorded, err := media.sealed(ctx, rec.ID)
		must(err)
		if len(recorded) == 0 {
			t.Fatal("no segment is sealed")
		}
		s := recorded[0]
		must(node.Delete(ctx, s.Seg, m.Epoch()))

		h := &Healer{opts: Options{Catalog: healer.Catalog, Nodes: healer.Nodes, Media: media, Sealed: media.sealed}, log: slog.New(slog.DiscardHandler)}
		h.mu.lacks = map[atoll.NodeID]*catalog.Lack{}
		r := &refiller{h: h, id: 3, node: node, pacer: &limiter{rate: h.repairRate}, due: true}
		refill := func() (whole bool) {
			done := r.step(ctx)
			replica, there, err := stream.ReplicaOn(ctx, node, s.Seg)
			must(err)
			return done && there && replica.Sealed && replica.Length == s.Length
		}
		if refill() { // The primary may have dropped the segment since the records were read.
			t.Fatal("a deletion under the current epoch was undone")
		}
		must(m.Close(ctx))
		for attempts := 0; !refill(); attempts++ {
			if time.Sleep(settleAgain); attempts == 3 {
				t.Fatalf("the replica is still absent: %+v", h.mu.lacks[3])
			}
		}
	})
}
