package maintenance

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A dead copyset keeps its members while a medium has data there, because they may come back. An empty one
// gets a live member, but only once its move is settled.
func TestOnlyEmptyCopysetsAreReassigned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := mediumtest.NewCluster(t, 4), t.Context()
		defer c.Close()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		o := c.Owner("primary")
		cat, m := o.Catalog, o.Open(o.Create("data", 32).ID)
		must(m.Replay(ctx, func(medium.Record) error { return nil }))
		must(m.Checkpoint(ctx, m.Mark(ctx), nil))
		must(m.Close(ctx))
		used := cat.State().Copysets[m.Copysets()[0].ID]
		empty, err := cat.EnsureCopyset(ctx, used.Nodes[:1])
		must(err)
		var log strings.Builder
		w := &Worker{log: slog.New(slog.NewTextHandler(&log, nil)), cat: cat, nodes: o.Nodes, leads: func() bool { return true }}
		step := func(set catalog.Copyset) catalog.Copyset {
			must(w.reassignOnce(ctx))
			must(w.reassignOnce(ctx))
			return cat.State().Copysets[set.ID]
		}
		remove := func(id atoll.NodeID) { must(cat.SetNodeState(ctx, id, catalog.NodeRemoved)) }

		remove(used.Nodes[0])
		empty = step(empty)
		if len(empty.Moves) != 1 {
			t.Fatalf("before it is settled: %+v", empty)
		}
		_, err = cat.SettleMove(ctx, empty, empty.Moves[0].New)
		must(err)
		if now := step(empty); slices.Equal(now.Nodes, empty.Nodes) {
			t.Errorf("the empty copyset: %+v", now)
		}
		if want := fmt.Sprintf("copyset=%v old=%v node=%v", empty.ID, empty.Nodes[0], empty.Moves[0].New); strings.Count(log.String(), want) != 2 {
			t.Errorf("the log lacks the start or the end of %s:\n%s", want, &log)
		}
		remove(used.Nodes[1])
		remove(used.Nodes[2])
		if now := step(used); now.Rev != used.Rev {
			t.Errorf("the copyset with data: %+v", now)
		}
	})
}

// lossCluster has three nodes, and so one copyset for all media.
type lossCluster struct {
	*mediumtest.Cluster
	t     *testing.T
	owner *mediumtest.Owner
}

func withLossCluster(t *testing.T, test func(*testing.T, lossCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		test(t, lossCluster{c, t, c.Owner("primary")})
	})
}

func (c lossCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// checkpoint opens a medium, writes a manifest and closes it.
func (c lossCluster) checkpoint(id atoll.MediumID) {
	m, ctx := c.owner.Open(id), c.t.Context()
	c.must(m.Replay(ctx, func(medium.Record) error { return nil }))
	c.must(m.Checkpoint(ctx, m.Mark(ctx), nil))
	c.must(m.Close(ctx))
}

// lose removes a node, and returns the extents of the losses.
func (c lossCluster) lose(id atoll.NodeID) (out []Extent) {
	cat, ctx := c.owner.Catalog, c.t.Context()
	c.must(cat.SetNodeState(ctx, id, catalog.NodeRemoved))
	c.Kill(id)
	losses, err := FindLosses(ctx, cat, c.owner.Nodes, cat.State(), id)
	c.must(err)
	for _, l := range losses {
		out = append(out, l.Extent)
	}
	return out
}

// addSegment lists a further sealed segment in a medium's head.
func (c lossCluster) addSegment(id atoll.MediumID, nodes []atoll.NodeID, unverified ...atoll.NodeID) {
	cat, ctx := c.owner.Catalog, c.t.Context()
	set, err := cat.EnsureCopyset(ctx, nodes)
	c.must(err)
	h, err := cat.Acquire(ctx, id, c.owner.Session)
	c.must(err)
	h.Sealed = append(h.Sealed, catalog.Sealed{Seg: atoll.SegmentID{Medium: id, Ordinal: h.Next, Copyset: set.ID}, Length: 1, Unverified: unverified})
	h.Next++
	_, err = cat.SwapHead(ctx, h)
	c.must(err)
}

func (c lossCluster) delayReads(d time.Duration) {
	for _, id := range c.IDs() {
		c.Disk(id).Inject(host.Rule{Ops: host.OpRead, Delay: d})
	}
}

func TestUnverifiedReplicaPreventsNoLoss(t *testing.T) {
	for _, where := range []string{"head", "defect"} {
		t.Run(where, func(t *testing.T) {
			withLossCluster(t, func(t *testing.T, c lossCluster) {
				id := c.owner.Create("data", 32).ID
				if where == "head" {
					c.addSegment(id, c.IDs(), 3)
				} else {
					c.checkpoint(id)
					c.Kill(3) // The node counts as up, but cannot serve the manifest.
					c.must(c.owner.Catalog.SetDefect(t.Context(), catalog.DefectKey{Medium: id, Code: catalog.DefectIncomplete}, catalog.Defect{}))
				}
				if got := c.lose(1); len(got) != 0 {
					t.Errorf("with a whole replica left: %v", got)
				}
				if got := c.lose(2); len(got) != 1 {
					t.Errorf("with an unverified replica left: %v", got)
				}
			})
		})
	}
}

func TestLossSearchOnSlowDisks(t *testing.T) {
	for delay, want := range map[time.Duration]Extent{3 * time.Second: LostPart, 6 * time.Second: LostUnknown} {
		withLossCluster(t, func(t *testing.T, c lossCluster) {
			id := c.owner.Create("data", 32).ID
			c.checkpoint(id)
			c.checkpoint(id) // The second manifest takes two reads.
			c.addSegment(id, []atoll.NodeID{1})
			c.lose(1) // The nodes open their files.
			c.delayReads(delay)
			if got := c.lose(1); !slices.Equal(got, []Extent{want}) {
				t.Errorf("with reads of %v: %v, want %v", delay, got, want)
			}
			time.Sleep(time.Minute) // The abandoned reads end.
		})
	}
}

func TestUsedDeadCopysetCostsOneManifest(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		var ids []atoll.MediumID
		for i := range 5 {
			ids = append(ids, c.owner.Create(fmt.Sprint("m", i), 32).ID)
			c.checkpoint(ids[i])
		}
		slices.Sort(ids)
		for i, node := range []atoll.NodeID{2, 2, 1, 2, 1} {
			c.addSegment(ids[i], []atoll.NodeID{node})
		}
		c.lose(1)
		const read = 100 * time.Microsecond
		c.delayReads(read)
		w := &Worker{cat: c.owner.Catalog, nodes: c.owner.Nodes, leads: func() bool { return true }}
		for _, want := range []int{3, 1} {
			began := time.Now()
			c.must(w.reassignOnce(t.Context()))
			if got := int(time.Since(began) / read); got != want { // Each manifest takes one read.
				t.Errorf("%d manifests were read, want %d", got, want)
			}
		}
	})
}
