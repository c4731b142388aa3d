package medium_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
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

// Damage that a read finds after the repair has passed is not beyond repair, unless every replica has it.
func TestRepairOfMarkedReplicas(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx := t.Context()
		k, _ := filled(t, c)
		list, err := c.Node(1).List(ctx, atoll.SegmentID{}, 1)
		must(t, err)
		mark := func(ids ...atoll.NodeID) {
			for _, id := range ids {
				damage(t, c, id, 3)
				if c.Node(id).Read(ctx, list[0].Seg, 3, make([]byte, atoll.BlockSize)) == nil {
					t.Fatal("the damage went unnoticed")
				}
			}
		}
		mark(1)
		if err := k.m.Check(ctx); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("a check without repair: %v", err)
		}
		must(t, k.m.CheckAfterRepair(ctx))
		if sum, bad := k.m.RepairMarked(ctx); len(bad) > 0 || sum.Repaired != 1 {
			t.Errorf("with one replica damaged: %+v %v", sum, bad)
		}
		must(t, k.m.Check(ctx))
		mark(1, 2, 3)
		if _, bad := k.m.RepairMarked(ctx); !errors.Is(errors.Join(bad...), atoll.ErrCorrupt) {
			t.Errorf("with all replicas damaged: %v", bad)
		}
	})
}

// A node that takes a member's place just after a check has listed it lacks no replica.
func TestCheckDuringReplacement(t *testing.T) {
	inBubble(t, 4, func(t *testing.T, c *mediumtest.Cluster) {
		type checking struct{}
		ctx, o := t.Context(), c.Owner("one")
		var k *toy
		var seg catalog.Sealed
		var set catalog.Copyset
		var spare atoll.NodeID
		o.AfterList = func(of context.Context, id atoll.NodeID) {
			if of.Value(checking{}) == nil || id != spare || slices.Contains(set.Nodes, spare) {
				return
			}
			started, err := o.Catalog.StartMove(ctx, set, catalog.Move{Old: set.Nodes[0], New: spare})
			must(t, err)
			must(t, o.Nodes.Replicate(ctx, seg, k.m.Epoch(), set.Nodes, spare))
			settled, err := o.Catalog.SettleMove(ctx, started, spare)
			must(t, err)
			set, err = o.Catalog.FinishMove(ctx, settled, spare)
			must(t, err)
			synctest.Wait()
		}
		k = openToy(t, o, o.Create("toy", 32).ID)
		must(t, k.put(1, 1))
		must(t, k.m.Roll(ctx, catalog.Hot))
		copies, err := o.Nodes.List(ctx, k.m.Info().ID)
		must(t, err)
		seg = catalog.Sealed{Seg: copies[0].Seg, Length: copies[0].Length}
		set = o.Catalog.State().CopysetOf(seg.Seg)
		spare = slices.DeleteFunc(c.IDs(), func(id atoll.NodeID) bool { return slices.Contains(set.Nodes, id) })[0]

		must(t, k.m.Check(context.WithValue(ctx, checking{}, true)))
		if members, err := o.Nodes.Members(seg.Seg); err != nil || !slices.Contains(members, spare) {
			t.Errorf("node %v has not joined %v: %v", spare, members, err)
		}
	})
}

// Damage is not beyond repair while the only whole replica is on a node that is down, even if that replica is unverified.
func TestDamageBesideNodeThatIsDown(t *testing.T) {
	for name, unverified := range map[string]bool{"verified": false, "unverified": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
				k, want := filled(t, c)
				synctest.Wait() // Node 3 seals its last full segment, and would otherwise be unverified.
				damage(t, c, 1, 3)
				damage(t, c, 2, 3)
				c.Kill(3)
				if unverified {
					k.m.MarkUnverified(3)
				}
				sum, bad := k.m.Mend(t.Context())
				if err := errors.Join(bad...); sum.Damaged == 0 || !errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrCorrupt) {
					t.Errorf("while it is down: %+v %v", sum, err)
				}
				c.Restart(3)
				_, bad = k.m.Mend(t.Context())
				must(t, errors.Join(bad...))
				k.check(t, want)
			})
		})
	}
}

// A node that is down excuses no damage that it could not repair.
func TestTooFewShardsBesideNodeThatIsDown(t *testing.T) {
	inBubble(t, 5, func(t *testing.T, c *mediumtest.Cluster) {
		b := codedBook(t, c.Owner("one"), "book", 3, 2)
		putMany(t, b, 300, 0, 300)
		b.encodeAll(t)
		time.Sleep(time.Second)
		for _, id := range c.IDs()[:3] {
			list, err := c.Node(id).List(t.Context(), atoll.SegmentID{}, 1000)
			must(t, err)
			for _, s := range list {
				if _, coded, err := b.o.Nodes.ShapeOf(t.Context(), s.Seg); err == nil && coded {
					must(t, c.Disk(id).Corrupt("segments/"+s.Seg.String()+".seg", atoll.BlockSize, 1))
				}
			}
		}
		c.Kill(5)
		if _, bad := b.m.Mend(t.Context()); !errors.Is(errors.Join(bad...), atoll.ErrCorrupt) {
			t.Errorf("with three of five shards damaged: %v", bad)
		}
	})
}
