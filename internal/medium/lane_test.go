package medium_test

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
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
