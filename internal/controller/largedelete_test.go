package controller

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/stream"
	"github.com/atollstore/atoll/internal/tiertest"
	"github.com/atollstore/atoll/internal/wire"
)

// largeNodes hold many segments on nodes 1 to 3, and on the former member 4, until the first is deleted.
type largeNodes struct{ segments, deleted, strays int }

func (l *largeNodes) List(_ context.Context, id atoll.MediumID) (out []stream.Copy, _ error) {
	for node := atoll.NodeID(1); node <= 4 && l.deleted == 0; node++ {
		for i := range atoll.Ordinal(l.segments) {
			out = append(out, stream.Copy{Node: node, SegmentInfo: wire.SegmentInfo{Seg: atoll.SegmentID{Medium: id, Ordinal: i + 1, Copyset: 1}}})
		}
	}
	return out, nil
}

func (l *largeNodes) Delete(context.Context, atoll.SegmentID, atoll.Epoch) ([]atoll.NodeID, error) {
	l.deleted++
	return nil, nil
}

func (l *largeNodes) DeleteCopy(context.Context, atoll.NodeID, atoll.SegmentID, atoll.Epoch) error {
	l.strays++
	return nil
}

func TestDeleteLargeMedium(t *testing.T) {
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
				m := r.deleting("large")
				time.Sleep(10 * time.Second)
				synctest.Wait()
				if !r.gone(m) || nodes.deleted != size || nodes.strays != size {
					t.Errorf("gone: %v, calls: %+v", r.gone(m), nodes)
				}
			})
		})
	}
}
