package stream

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// deferringNode defers each deferrable request once.
type deferringNode struct {
	wire.Node
	requests int
	length   atoll.BlockNo
}

func (d *deferringNode) admit(ctx context.Context) error {
	d.requests++
	if qos.Deferrable(ctx) && d.requests%2 == 1 {
		return atoll.ErrBusy
	}
	return nil
}

func (d *deferringNode) Fetch(ctx context.Context, _ atoll.SegmentID, _ atoll.BlockNo, _ int) (*host.Buffer, error) {
	if err := d.admit(ctx); err != nil {
		return nil, err
	}
	return host.Alloc(atoll.BlockSize), nil
}

func (d *deferringNode) Extend(ctx context.Context, _ atoll.SegmentID, _ atoll.Epoch, _ atoll.BlockNo, _ []byte) error {
	if err := d.admit(ctx); err != nil {
		return err
	}
	d.length++
	return nil
}

func (d *deferringNode) Verify(ctx context.Context, _ atoll.SegmentID) (wire.VerifyResult, error) {
	return wire.VerifyResult{Blocks: d.length}, d.admit(ctx)
}

// Twice as many replicas as may be made at once take two rounds. Each waits a second
// for each of three fetches, three writes and the read-back.
func TestDeferredRepairsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n Nodes
		var all errgroup.Group
		begun := time.Now()
		for range 2 * maxCompleting {
			all.Go(func() error {
				ctx, done, err := n.completing(t.Context(), 1)
				if err != nil {
					return err
				}
				defer done()
				var seg atoll.SegmentID
				var from, to deferringNode
				return errors.Join(n.copyBatches(ctx, seg, 1, &from, &to, 0, 3), readBack(ctx, &to, seg, 3))
			})
		}
		if err := all.Wait(); err != nil || time.Since(begun).Round(time.Second) != 14*time.Second {
			t.Errorf("the repairs took %v, want 14s: %v", time.Since(begun), err)
		}
	})
}
