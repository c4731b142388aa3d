package medium_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// A segment that is registered without an answer leaves the head, even if no other follows.
func TestUnansweredRegistration(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		rec := o.Create("toy", 64)
		k := openToy(t, o, rec.ID)
		if err := k.put(1, 7); err != nil {
			t.Fatal(err)
		}
		head := func() catalog.Head {
			time.Sleep(2 * time.Minute) // This lets idle segments be sealed.
			h, err := o.Options().Catalog.Head(t.Context(), rec.ID)
			if err != nil {
				t.Fatal(err)
			}
			return h
		}
		before := head()
		if _, err := k.m.Registry().Register(losingAnswer(t, c), catalog.Hot, before.Sealed[0].Seg.Copyset, 64, false); err == nil {
			t.Fatal("the answer has arrived")
		}
		after := head()
		if after.Next != before.Next+1 || len(after.Unsealed) > 0 {
			t.Errorf("next segment %d after %d; unsealed: %v", after.Next, before.Next, after.Unsealed)
		}
		if head().Rev != after.Rev {
			t.Error("the head of an idle medium is written again and again")
		}
		k.check(t, map[uint64]uint64{1: 7})
	})
}

func TestCompletedReplicaIsRecorded(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k := openToy(t, o, o.Create("toy", 64).ID)
		err := k.put(1, 7)
		c.Kill(1)
		if err := errors.Join(err, k.put(2, 8), k.checkpoint()); err != nil {
			t.Fatal(err)
		}
		for _, want := range []bool{true, false} {
			time.Sleep(5 * time.Minute)
			placed, err := medium.RecordedPlacement(t.Context(), o.Options(), o.Catalog.State(), k.m.Info().ID)
			unverified := slices.ContainsFunc(placed, func(p medium.Placement) bool { return len(p.Unverified) > 0 })
			if err != nil || unverified != want {
				t.Fatalf("recorded are %+v, %v; want unverified replicas: %v", placed, err, want)
			}
			if want {
				c.Restart(1)
			}
		}
	})
}

// When two replicas fail together, the writer notices only the first. The other is sealed later too, because repair
// copies only sealed replicas.
func TestReplicaThatMissedItsSeal(t *testing.T) {
	inBubble(t, 6, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k := openToy(t, o, o.Create("toy", 64).ID)
		if err := k.put(1, 7); err != nil {
			t.Fatal(err)
		}
		copies := func() []stream.Copy {
			list, _ := o.Nodes.List(t.Context(), k.m.Info().ID) // An error says that a node is down.
			return list
		}
		written := slices.DeleteFunc(copies(), func(c stream.Copy) bool { return c.Length == 0 })
		c.Kill(written[0].Node)
		c.Kill(written[1].Node)
		if err := k.put(2, 8); err != nil {
			t.Fatal(err)
		}
		c.Restart(written[0].Node)
		c.Restart(written[1].Node)
		c.Kill(written[2].Node)
		time.Sleep(time.Minute)
		sealed := slices.DeleteFunc(copies(), func(c stream.Copy) bool { return c.Seg != written[0].Seg || !c.Sealed })
		if len(sealed) != 2 {
			t.Errorf("sealed replicas: %+v", sealed)
		}
		c.Restart(written[2].Node)
		k.check(t, map[uint64]uint64{1: 7, 2: 8})
	})
}

// Repair replaces what a removed node held, so a check does not report it as damage.
func TestCheckIgnoresRemovedNode(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k := openToy(t, o, o.Create("toy", 64).ID)
		err := errors.Join(k.put(1, 7), k.m.Roll(t.Context(), catalog.Hot))
		c.Kill(1)
		time.Sleep(time.Minute)
		if err := errors.Join(err, o.Catalog.SetNodeState(t.Context(), 1, catalog.NodeRemoved)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		k.check(t, map[uint64]uint64{1: 7})

		c.Kill(2)
		c.Kill(3)
		time.Sleep(time.Minute)
		if err := errors.Join(o.Catalog.SetNodeState(t.Context(), 2, catalog.NodeRemoved), o.Catalog.SetNodeState(t.Context(), 3, catalog.NodeRemoved)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if err := k.m.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "has no copy") {
			t.Errorf("without any replica: %v", err)
		}
	})
}

// A coded segment that is registered without an answer leaves the head, even if nothing more is encoded.
func TestUnansweredCodedSegment(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k := openToy(t, o, o.Create("toy", 64).ID)
		set, err := o.Nodes.Pick(t.Context(), catalog.Policy{Replicas: 3}, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if _, err := k.m.RegisterShards(losingAnswer(t, c), set.ID, 64); err == nil {
			t.Fatal("the answer has arrived")
		}
		time.Sleep(time.Minute)
		if h, err := o.Catalog.Head(t.Context(), k.m.Info().ID); err != nil || len(h.Unsealed) > 0 || len(h.Dropped) != 1 {
			t.Errorf("unsealed %v, dropped %v: %v", h.Unsealed, h.Dropped, err)
		}
	})
}

// An abandoned segment is deleted although a manifest took it from the head unnoticed, and a node is down.
func TestAbandonedSegmentIsDeleted(t *testing.T) {
	inBubble(t, 4, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, o := t.Context(), c.Owner("a")
		k := openToy(t, o, o.Create("toy", 64).ID)
		set, err := o.Nodes.Pick(ctx, catalog.Policy{Replicas: 3}, []atoll.NodeID{4})
		if err := errors.Join(err, k.put(1, 7), k.checkpoint()); err != nil {
			t.Fatal(err)
		}
		seg, err := k.m.Registry().Register(ctx, catalog.Hot, set.ID, 64, false)
		if err := errors.Join(err, c.Node(1).Create(ctx, seg, k.m.Epoch(), 64), k.m.Registry().Abandon(ctx, seg)); err != nil {
			t.Fatal(err)
		}
		if err := k.m.ForgetDropped(ctx); err != nil {
			t.Fatal(err)
		}
		c.Kill(4)
		time.Sleep(time.Minute)
		list, err := o.Nodes.ListNode(ctx, 1, nil)
		if err != nil || slices.ContainsFunc(list, func(s wire.SegmentInfo) bool { return s.Seg == seg }) {
			t.Errorf("node 1 holds %v: %v", list, err)
		}
		c.Restart(4)
		k.check(t, map[uint64]uint64{1: 7})
	})
}

// losingAnswer returns a context that ends between a request to the catalog and its answer.
func losingAnswer(t *testing.T, c *mediumtest.Cluster) context.Context {
	c.SlowCatalog(100 * time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func TestTentativeUntilConfirmed(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		rec := o.Create("toy", 64)
		k := openToy(t, o, rec.ID)
		newest := func(err error) catalog.Unsealed {
			h, failed := o.Options().Catalog.Head(t.Context(), rec.ID)
			if err != nil || failed != nil {
				t.Fatal(err, failed)
			}
			return h.Unsealed[len(h.Unsealed)-1]
		}
		seg, err := k.m.Registry().Register(t.Context(), catalog.Hot, newest(k.put(1, 7)).Seg.Copyset, 64, true)
		if u := newest(err); u.Seg != seg || !u.Tentative {
			t.Errorf("registered: %+v", u)
		}
		if u := newest(k.m.Registry().Confirm(t.Context(), seg)); u.Seg != seg || u.Tentative {
			t.Errorf("confirmed: %+v", u)
		}
		if err := k.m.Registry().Abandon(t.Context(), seg); err != nil {
			t.Error(err)
		}
	})
}
