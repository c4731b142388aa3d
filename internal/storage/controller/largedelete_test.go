package controller

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// deleteTime is how long largeNodes take to delete a segment.
const deleteTime = 50 * time.Millisecond

// largeNodes hold many segments of the first medium that is listed, on nodes 1 to 3 and on the former member 4.
type largeNodes struct {
	medium                            atoll.MediumID
	segments, deleted, strays, listed int
}

func (l *largeNodes) List(_ context.Context, id atoll.MediumID) (out []stream.Copy, _ error) {
	l.medium = cmp.Or(l.medium, id)
	for node := atoll.NodeID(1); node <= 4 && id == l.medium; node++ {
		for i := l.deleted; i < l.segments; i++ {
			out = append(out, stream.Copy{Node: node, SegmentInfo: wire.SegmentInfo{Seg: atoll.SegmentID{Medium: id, Ordinal: atoll.Ordinal(i + 1), Copyset: 1}}})
		}
	}
	l.listed += len(out)
	return out, nil
}

func (l *largeNodes) Delete(ctx context.Context, seg atoll.SegmentID, _ atoll.Epoch) ([]atoll.NodeID, error) {
	err := retry.Sleep(ctx, deleteTime)
	if err == nil && seg.Medium == l.medium {
		l.deleted++
	}
	return nil, err
}

func (l *largeNodes) DeleteCopy(context.Context, atoll.NodeID, atoll.SegmentID, atoll.Epoch) error {
	l.strays++
	return nil
}

// A deletion lists each replica once however long it takes, and lets other deletions pass.
func TestGrowthDeleteMedium(t *testing.T) {
	sizes := []int{300, 3000}
	if tiertest.FullSize() {
		sizes = []int{16_000, 160_000}
	}
	for _, size := range sizes {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, nodes := newRig(t), &largeNodes{segments: size}
				defer r.close()
				time.Sleep(time.Second)
				for i := range r.ctl {
					r.ctl[i].Close()
					r.ctl[i] = Open(Options{Catalog: r.cat[i], Session: r.ses[i], Nodes: nodes, Log: slog.New(slog.DiscardHandler)})
				}
				large := r.deleting("large")
				time.Sleep(5 * time.Second)
				small := r.deleting("small")
				time.Sleep(30 * time.Second)
				if !r.gone(small) {
					t.Error("a small medium waits for the large one")
				}
				synctest.Sleep(time.Duration(size) * deleteTime)
				if !r.gone(large) || nodes.deleted != size || nodes.strays != size || nodes.listed != 4*size {
					t.Errorf("gone: %v, calls: %+v", r.gone(large), nodes)
				}
				work := float64(nodes.deleted+nodes.strays+nodes.listed) / float64(size)
				tiertest.Figure(t, fmt.Sprintf("delete a medium of %d segments", size), fmt.Sprintf("%.1f steps each", work), "linear")
			})
		})
	}
}
