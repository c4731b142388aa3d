package heal

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// countedNode counts the calls of List, and the segments that they return.
type countedNode struct {
	Node
	listed *atomic.Int64
}

func (n countedNode) List(ctx context.Context, after atoll.SegmentID, max int) ([]wire.SegmentInfo, error) {
	page, err := n.Node.List(ctx, after, max)
	n.listed.Add(1 + int64(len(page)))
	return page, err
}

// fill closes the medium, and gives the members tiny segments of the one with the next ID. It counts the listings from then on.
func (d *drain) fill(segments int) (listed *atomic.Int64) {
	ctx, listed := d.t.Context(), new(atomic.Int64)
	d.must(d.medium.Close(ctx))
	large, batch := d.seg.Medium+1, make([]byte, atoll.BlockSize)
	for i := range segments {
		seg := atoll.SegmentID{Medium: large, Ordinal: atoll.Ordinal(i + 1), Copyset: d.set.ID}
		segment.EncodeHeader(batch, &segment.Head{Segment: seg, Epoch: 1, Clock: time.Now()}, []segment.Record{{Kind: 16}}, nil)
		for _, id := range d.set.Nodes {
			d.must(d.Node(id).Create(ctx, seg, 1, 4))
			d.must(d.Node(id).Extend(ctx, seg, 1, 0, batch))
			d.must(d.Node(id).Seal(ctx, seg, 1, 1))
		}
	}
	for _, id := range d.IDs() {
		d.owner.Nodes.AddLocal(id, countedNode{d.Node(id), listed})
	}
	return listed
}

func TestGrowthRepairDisk(t *testing.T) {
	tiertest.Standard(t)
	sizes := [2]int{30, 300}
	if tiertest.FullSize() {
		sizes = [2]int{1000, 10_000} // The disks are in memory.
	}
	var each [2]float64
	for i, size := range sizes {
		withDrain(t, func(d *drain) {
			listed := d.fill(size)
			defer d.run().Close()
			stat, err := d.Node(d.replacement).Stat(d.t.Context())
			if err != nil || !d.finished() || stat.Segments < size {
				d.t.Errorf("%d of %d segments are repaired, %v", stat.Segments, size, err)
			}
			each[i] = float64(listed.Load()) / float64(size)
		})
		tiertest.Figure(t, fmt.Sprintf("repair a disk of %d segments", size), fmt.Sprintf("%.1f listings each", each[i]), "linear")
	}
	if each[1] > 1.2*each[0] {
		t.Errorf("each of %v segments is listed %.1f times", sizes, each)
	}
}

func TestSmallMediumListsLittleOfOthers(t *testing.T) {
	withDrain(t, func(d *drain) {
		listed := d.fill(100)
		_, err := d.owner.Nodes.List(d.t.Context(), d.seg.Medium)
		if err != nil || listed.Load() > 150 {
			d.t.Errorf("%d segments were listed, %v", listed.Load(), err)
		}
	})
}

func TestWaitingMoveListsFullDiskRarely(t *testing.T) {
	withDrain(t, func(d *drain) {
		d.must(d.medium.Close(d.t.Context()))
		id := d.set.Nodes[0]
		node := &listedNode{Node: d.Node(id)}
		d.owner.Nodes.AddLocal(id, node)
		d.Report(id, catalog.NodeReport{Total: 1 << 40, Free: 1 << 39, Segments: 300_000})
		_, err := d.owner.Catalog.StartMove(d.t.Context(), d.set, catalog.Move{Old: id, New: d.replacement, Why: catalog.MoveDrain})
		d.must(err)
		h := Open(Options{Catalog: d.owner.Catalog, Nodes: d.owner.Nodes, Local: func() map[atoll.NodeID]Node { return map[atoll.NodeID]Node{d.replacement: d.Node(d.replacement)} }})
		defer h.Close()
		time.Sleep(time.Minute)
		if node.lists.Load() > 20 || !d.holds(d.replacement) {
			d.t.Errorf("%d calls of List; copied: %v", node.lists.Load(), d.holds(d.replacement))
		}
	})
}
