package medium_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/stream"
)

// A segment that is registered without an answer leaves the head, also if no other follows.
func TestUnansweredRegistration(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		rec := o.Create("toy", 64)
		k := openToy(t, o, rec.ID)
		if err := k.put(1, 7); err != nil {
			t.Fatal(err)
		}
		head := func() catalog.Head {
			time.Sleep(2 * time.Minute) // until idle segments are sealed
			h, err := o.Options().Catalog.Head(t.Context(), rec.ID)
			if err != nil {
				t.Fatal(err)
			}
			return h
		}
		before := head()
		c.SlowCatalog(100 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond) // between the request and its answer
		defer cancel()
		if _, err := k.m.Registry().Register(ctx, catalog.Hot, before.Sealed[0].Seg.Copyset, 64); err == nil {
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

// When two replicas fail at once, the writer notices only the first. The other is sealed later too,
// for repair copies nothing else.
func TestReplicaThatMissedItsSeal(t *testing.T) {
	inBubble(t, 6, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		k := openToy(t, o, o.Create("toy", 64).ID)
		if err := k.put(1, 7); err != nil {
			t.Fatal(err)
		}
		copies := func() []stream.Copy {
			list, _ := o.Nodes.List(t.Context(), k.m.Info().ID) // an error says that a node is down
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

// What a removed node held is for repair to replace, and no damage of the medium.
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
