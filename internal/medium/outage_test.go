package medium_test

import (
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// failWrites retries a write for a time, and returns the head that this leaves.
func failWrites(t *testing.T, o *mediumtest.Owner, k *toy, outage time.Duration) catalog.Head {
	t.Helper()
	for start := time.Now(); time.Since(start) < outage; time.Sleep(time.Second) {
		if k.put(2, 8) == nil {
			t.Fatal("a write succeeded during the outage")
		}
	}
	h, err := o.Catalog.Head(t.Context(), k.m.Info().ID)
	must(t, err)
	return h
}

// resumeWrites checks that a write succeeds, and that the head and the nodes get rid of the failed attempts.
func resumeWrites(t *testing.T, o *mediumtest.Owner, k *toy) {
	t.Helper()
	ctx, id := t.Context(), k.m.Info().ID
	must(t, k.put(2, 8))
	time.Sleep(2 * time.Minute)
	h, err := o.Catalog.Head(ctx, id)
	must(t, err)
	replicas, err := o.Nodes.List(ctx, id)
	must(t, err)
	if len(h.Dropped) >= 32 || len(h.Abandoned) > 0 || len(replicas) > 32 {
		t.Errorf("%d dropped segments, the ranges %v and %d replicas are left", len(h.Dropped), h.Abandoned, len(replicas))
	}
	must(t, k.m.Close(ctx))
	openToy(t, o, id).check(t, map[uint64]uint64{1: 7, 2: 8})
}

func TestWritesResumeAfterOutage(t *testing.T) {
	tiertest.Standard(t)
	for name, tc := range map[string]struct {
		maxListed       int
		outage          time.Duration
		crash, noInodes bool
	}{
		"hours":        {maxListed: 70, outage: 2 * time.Hour},
		"then a crash": {maxListed: 70, outage: 10 * time.Minute, crash: true},
		"no inodes":    {maxListed: 70, outage: 2 * time.Minute, noInodes: true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
				o := c.Owner("a")
				k := openToy(t, o, o.Create("toy", 64).ID)
				must(t, k.put(1, 7))
				must(t, k.m.Roll(t.Context(), catalog.Hot))
				fail, heal := c.Kill, c.Restart
				if tc.noInodes {
					fail = func(id atoll.NodeID) {
						c.Disk(id).Inject(host.Rule{Ops: host.OpCreate | host.OpRename, Err: atoll.ErrNoSpace})
					}
					heal = func(id atoll.NodeID) { c.Disk(id).Heal() }
				}
				fail(2)
				fail(3)
				h := failWrites(t, o, k, tc.outage)
				if listed := len(h.Dropped) + len(h.Abandoned); listed > tc.maxListed {
					t.Errorf("the head has %d entries after %d attempts", listed, h.Next)
				}
				if len(h.Abandoned) == 0 {
					t.Error("the head has no ranges")
				}
				if tc.crash {
					o.Die()
				}
				heal(2)
				heal(3)
				time.Sleep(time.Minute)
				if tc.crash {
					o = c.Owner("b")
					k = openToy(t, o, h.Medium)
				}
				resumeWrites(t, o, k)
			})
		})
	}
}

// Releases up to 0.3.0 left heads with 512 dropped segments, and registered no further one.
func TestFullHeadIsCured(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, o := t.Context(), c.Owner("a")
		id := o.Create("toy", 64).ID
		k := openToy(t, o, id)
		must(t, k.put(1, 7))
		must(t, k.m.Close(ctx))
		h, err := o.Catalog.Head(ctx, id)
		must(t, err)
		for h.Dropped = slices.Clone(h.Dropped); len(h.Dropped) < 512; h.Next++ {
			h.Dropped = append(h.Dropped, atoll.SegmentID{Medium: id, Ordinal: h.Next, Copyset: h.Sealed[0].Seg.Copyset})
		}
		_, err = o.Catalog.SwapHead(ctx, h)
		must(t, err)
		resumeWrites(t, o, openToy(t, o, id))
	})
}
