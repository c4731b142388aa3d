package medium_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// A replica that missed its seal has a tail that no other replica has. Neither a scrub nor a check counts damage there
// as damage to the medium.
func TestDamagePastTheSealedEnd(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, ids, o := context.Background(), c.IDs(), c.Owner("one")
		k := openToy(t, o, o.Create("toy", 256).ID)
		put := func() wire.SegmentInfo {
			if err := k.put(1, 1); err != nil {
				t.Fatal(err)
			}
			list, err := c.Node(ids[0]).List(ctx, atoll.SegmentID{}, 1)
			if err != nil || len(list) == 0 {
				t.Fatal(list, err)
			}
			return list[0]
		}
		acked, tail := put(), put()
		for _, id := range ids[1:] {
			if err := c.Node(id).Seal(ctx, acked.Seg, k.m.Epoch(), acked.Length); err != nil {
				t.Fatal(err)
			}
		}
		files, err := c.Disk(ids[0]).List("segments")
		for _, f := range files {
			if err == nil && strings.Contains(f.Name, fmt.Sprint(acked.Seg)) {
				err = c.Disk(ids[0]).Corrupt("segments/"+f.Name, (tail.Length-1).Bytes()+100, 1)
			}
		}
		if v, verr := c.Node(ids[0]).Verify(ctx, acked.Seg); err != nil || verr != nil || len(v.Damaged) == 0 {
			t.Fatalf("the tail is not damaged: %v %v", err, verr)
		}
		nodes := o.Options().Nodes
		if sum, err := nodes.MendCopy(ctx, acked.Seg, ids[0]); err != nil || sum.Damaged != 0 {
			t.Errorf("scrub: %+v %v", sum, err)
		}
		if sum, bad := nodes.Mend(ctx, catalog.Sealed{Seg: acked.Seg, Length: acked.Length}, k.m.Epoch()); len(bad) > 0 || sum.Damaged != 0 {
			t.Errorf("check: %+v %v", sum, bad)
		}
	})
}
