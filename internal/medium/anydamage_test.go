package medium_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// One check or one scrub repairs any mix of damaged payload, headers and footers on one node.
func TestOnePassRepairsAnyDamage(t *testing.T) {
	books := map[string]func(*testing.T, *mediumtest.Owner) *book{
		"replicas": func(t *testing.T, o *mediumtest.Owner) *book {
			b := mustBook(t, o, o.Create("book", 24).ID)
			putMany(t, b, 60, 0, 60)
			return b
		},
		"shards": func(t *testing.T, o *mediumtest.Owner) *book {
			b := codedBook(t, o, "book", 2, 1)
			putMany(t, b, 200, 0, 200)
			b.encodeAll(t)
			return b
		},
	}
	for name, fill := range books {
		t.Run(name, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(tiertest.Seed(t), 0))
			inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
				ctx, b := t.Context(), fill(t, c.Owner("one"))
				time.Sleep(time.Second)
				for round := range 12 {
					id := c.IDs()[rng.IntN(3)]
					segments := damageAtRandom(t, c, id, rng)
					if round%2 == 0 {
						_, bad := b.m.Mend(ctx)
						must(t, errors.Join(bad...))
					} else {
						for _, seg := range segments {
							_, err := b.o.Nodes.MendCopy(ctx, seg, id)
							must(t, err)
						}
					}
					must(t, b.check())
					if again, bad := b.m.Mend(ctx); len(bad) > 0 || again.Damaged != 0 {
						t.Fatalf("round %d, second pass: %+v %v", round, again, bad)
					}
				}
				must(t, b.m.Close(ctx))
			})
		})
	}
}

// damageAtRandom damages a third of the blocks of a node's segments, footers included, and returns the segments.
func damageAtRandom(t *testing.T, c *mediumtest.Cluster, id atoll.NodeID, rng *rand.Rand) (segments []atoll.SegmentID) {
	t.Helper()
	list, err := c.Node(id).List(context.Background(), atoll.SegmentID{}, 1000)
	must(t, err)
	for _, s := range list {
		end := s.Length
		if s.Sealed {
			end += 2
		}
		for b := range end {
			if rng.IntN(3) == 0 {
				must(t, c.Disk(id).Corrupt("segments/"+s.Seg.String()+".seg", b.Bytes()+rng.Int64N(16), 1))
			}
		}
		segments = append(segments, s.Seg)
	}
	if len(segments) < 2 {
		t.Fatalf("node %v has %d segments", id, len(segments))
	}
	return segments
}
