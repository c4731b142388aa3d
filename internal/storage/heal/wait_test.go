package heal

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// drain is an open medium on three nodes, and a fourth node that is to replace the first of them.
type drain struct {
	*mediumtest.Cluster
	t           *testing.T
	owner       *mediumtest.Owner
	medium      *medium.Medium
	seg         atoll.SegmentID // seg is sealed, and has the medium's only live block.
	set         catalog.Copyset
	replacement atoll.NodeID
	looks       atomic.Int64 // looks counts the calls of Lengths.
}

func (d *drain) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *drain) Settle(context.Context, atoll.MediumID) error { return atoll.ErrBusy }

func (d *drain) Lengths(ctx context.Context, id atoll.MediumID, segs []atoll.SegmentID) (map[atoll.SegmentID]atoll.BlockNo, error) {
	d.looks.Add(1)
	return medium.RecordedLengths(ctx, d.owner.Options(), id, segs)
}

func withDrain(t *testing.T, test func(*drain)) {
	synctest.Test(t, func(t *testing.T) {
		d := &drain{Cluster: mediumtest.NewCluster(t, 4), t: t}
		defer d.Close()
		d.owner = d.Owner("primary")
		id := d.owner.Create("data", 32).ID
		d.open(id)
		var e stream.Entry
		b := host.Alloc(atoll.BlockSize)
		defer b.Release()
		e.Add(segment.Record{Kind: medium.FirstKind, Blocks: 1}, b, b.Bytes())
		d.must(d.medium.Append(t.Context(), catalog.Hot, &e))
		d.seg = e.Seg()
		d.medium.Live(d.seg.Ordinal, 1)
		d.checkpoint()
		d.must(d.medium.Close(t.Context()))
		d.open(id)
		d.set = d.owner.Catalog.State().CopysetOf(d.seg)
		d.replacement = slices.DeleteFunc(d.IDs(), func(id atoll.NodeID) bool { return slices.Contains(d.set.Nodes, id) })[0]
		test(d)
	})
}

func (d *drain) open(id atoll.MediumID) {
	d.medium = d.owner.Open(id)
	d.must(d.medium.Replay(d.t.Context(), func(medium.Record) error { return nil }))
}

func (d *drain) checkpoint() {
	d.must(d.medium.Checkpoint(d.t.Context(), d.medium.Mark(d.t.Context()), nil))
}

// run starts the move and gives it two minutes.
func (d *drain) run() *Healer {
	cat, ctx := d.owner.Catalog, d.t.Context()
	set, err := cat.StartMove(ctx, d.set, catalog.Move{Old: d.set.Nodes[0], New: d.replacement, Why: catalog.MoveDrain})
	d.must(err)
	time.Sleep(time.Minute) // The primary seals its segments.
	_, err = cat.SettleMove(ctx, set, d.replacement)
	d.must(err)
	h := Open(Options{Catalog: cat, Nodes: d.owner.Nodes, Media: d, Local: func() map[atoll.NodeID]Node { return map[atoll.NodeID]Node{d.replacement: d.Node(d.replacement)} }})
	time.Sleep(2 * time.Minute)
	return h
}

func (d *drain) finished() bool {
	return slices.Contains(d.owner.Catalog.State().Copysets[d.set.ID].Nodes, d.replacement)
}

func (d *drain) holds(id atoll.NodeID) bool {
	_, err := d.Node(id).Verify(d.t.Context(), d.seg)
	return err == nil
}

func (d *drain) stall(h *Healer) catalog.Stall {
	var r catalog.NodeReport
	if h.Report(d.replacement, &r); r.Healing == nil {
		return catalog.Stall{}
	}
	return r.Healing.Stall
}

func TestFormerMemberWithLaterEpoch(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		withDrain(t, func(d *drain) {
			former, ctx := d.Node(d.replacement), d.t.Context()
			d.must(former.Create(ctx, d.seg, d.medium.Epoch(), 32))
			if deleted {
				d.must(former.Delete(ctx, d.seg, d.medium.Epoch()))
			} else {
				d.must(former.Evict(ctx, d.seg))
			}
			h := d.run()
			defer h.Close()
			if d.holds(d.replacement) == deleted || d.finished() == deleted {
				d.t.Errorf("deleted: %v, copied: %v, stall: %+v", deleted, d.holds(d.replacement), d.stall(h))
			}
		})
	}
}

func TestLeavingNodeThatCannotDelete(t *testing.T) {
	withDrain(t, func(d *drain) {
		for range 40 { // The medium's own records leave the first segment.
			d.checkpoint()
		}
		d.Disk(d.set.Nodes[0]).Inject(host.Rule{Ops: host.OpWrite, Err: atoll.ErrIO})
		d.medium.Live(d.seg.Ordinal, -1)
		d.checkpoint()
		d.checkpoint()
		time.Sleep(time.Minute)
		if !d.holds(d.set.Nodes[0]) || d.holds(d.set.Nodes[1]) {
			d.t.Fatal("the dropped segment is not on the leaving node alone")
		}
		h := d.run()
		defer h.Close()
		if !d.finished() {
			d.t.Errorf("the move has not finished: %+v", d.stall(h))
		}
	})
}

func TestDeletionThatOnlyTheNewMemberKnows(t *testing.T) {
	withDrain(t, func(d *drain) {
		for range 40 { // The medium's own records leave the first segment.
			d.checkpoint()
		}
		ctx, epoch := d.t.Context(), d.medium.Epoch()
		lengths, err := d.Lengths(ctx, d.seg.Medium, []atoll.SegmentID{d.seg})
		d.must(err)
		sealed := catalog.Sealed{Seg: d.seg, Length: lengths[d.seg]}
		d.Kill(d.set.Nodes[0])
		d.medium.Live(d.seg.Ordinal, -1)
		d.checkpoint()
		d.checkpoint()
		time.Sleep(time.Minute)
		d.must(d.medium.Close(ctx))
		d.Restart(d.set.Nodes[0])
		time.Sleep(time.Minute)
		for _, id := range d.set.Nodes[1:] { // Earlier moves have spread the replica that was left over.
			d.must(d.owner.Nodes.Replicate(ctx, sealed, epoch+1, d.set.Nodes[:1], id))
		}
		d.must(d.Node(d.replacement).Delete(ctx, d.seg, epoch+1))
		h := d.run()
		defer h.Close()
		if !d.finished() || d.holds(d.replacement) {
			d.t.Errorf("finished %v, copied %v: %+v", d.finished(), d.holds(d.replacement), d.stall(h))
		}
	})
}

// A node does not take a segment back under the epoch that deleted it.
func TestReplicaThatNeedsNewPrimary(t *testing.T) {
	withDrain(t, func(d *drain) {
		d.must(d.Node(d.set.Nodes[1]).Delete(d.t.Context(), d.seg, d.medium.Epoch()))
		h := d.run()
		defer h.Close()
		if !d.finished() || !d.holds(d.replacement) || d.holds(d.set.Nodes[1]) {
			d.t.Errorf("finished %v, copied %v: %+v", d.finished(), d.holds(d.replacement), d.stall(h))
		}
	})
}

// A move that has to wait says for what, backs off, and finishes when the cause is gone.
func TestWaitIsReported(t *testing.T) {
	withDrain(t, func(d *drain) {
		leaving, staying := d.set.Nodes[0], d.set.Nodes[1]
		unknown := atoll.SegmentID{Medium: d.seg.Medium, Ordinal: 999, Copyset: d.set.ID}
		d.must(d.Node(leaving).Create(d.t.Context(), unknown, 1, 32))
		h := d.run()
		defer h.Close()
		before := d.looks.Load()
		time.Sleep(time.Minute)
		if s, looks := d.stall(h), d.looks.Load()-before; d.finished() || !s.Waits || s.Medium != "data" || looks > int64(time.Minute/reportedPause) {
			d.t.Errorf("finished %v after %d looks in a minute: %+v", d.finished(), looks, s)
		}
		d.Kill(staying)
		d.must(d.Node(leaving).Delete(d.t.Context(), unknown, 1))
		time.Sleep(time.Minute)
		if s := d.stall(h); d.finished() || !s.Waits || s.Silent != staying {
			d.t.Errorf("finished %v without a member: %+v", d.finished(), s)
		}
		d.Restart(staying)
		time.Sleep(time.Minute)
		if s := d.stall(h); !d.finished() || s.Segments > 0 {
			d.t.Errorf("finished %v in the end: %+v", d.finished(), s)
		}
	})
}

// Two members are gone and there is one spare node, so one of them is in no move.
func TestRemovedMemberHoldsUpNoMove(t *testing.T) {
	for removed, finishes := range map[int]bool{2: true, 3: false} {
		withDrain(t, func(d *drain) {
			d.must(d.medium.Close(d.t.Context()))
			for _, id := range d.set.Nodes[:removed] {
				d.Kill(id)
				d.must(d.owner.Catalog.SetNodeState(d.t.Context(), id, catalog.NodeRemoved))
			}
			h := d.run()
			defer h.Close()
			if d.finished() != finishes || d.holds(d.replacement) != finishes {
				d.t.Errorf("%d removed: finished %v, copied %v: %+v", removed, d.finished(), d.holds(d.replacement), d.stall(h))
			}
		})
	}
}

// A hung node can finish creating a segment after it has been replaced and the medium has been deleted.
func TestEmptyStrayIsEvicted(t *testing.T) {
	withDrain(t, func(d *drain) {
		former, late := d.Node(d.replacement), atoll.SegmentID{Medium: 999, Ordinal: 1, Copyset: d.set.ID}
		d.must(former.Create(d.t.Context(), late, 1, 32))
		h := Open(Options{Catalog: d.owner.Catalog, Nodes: d.owner.Nodes, Media: d, Local: func() map[atoll.NodeID]Node { return map[atoll.NodeID]Node{d.replacement: former} }})
		defer h.Close()
		time.Sleep(time.Hour)
		if list, err := former.List(d.t.Context(), atoll.SegmentID{}, 10); len(list) > 0 || err != nil {
			d.t.Errorf("the former member holds %v: %v", list, err)
		}
	})
}
