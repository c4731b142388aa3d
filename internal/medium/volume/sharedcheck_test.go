package volume

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// slowCheck is a medium that takes a check a minute for each root that it reads.
type slowCheck struct {
	onMedium
	attempts *atomic.Int32
	forgets  bool // The medium keeps no dead blocks.
}

func (s slowCheck) ReadRoot(ctx context.Context, number uint64) ([]byte, error) {
	if progress.From(ctx) != nil {
		time.Sleep(time.Minute)
	}
	return s.onMedium.ReadRoot(ctx, number)
}

func (s slowCheck) EachLive(fn func(atoll.Ordinal, int)) {
	s.attempts.Add(1)
	s.onMedium.EachLive(fn)
}

func (s slowCheck) KeepReadable(list []atoll.Ordinal) func() {
	if s.forgets {
		list = nil
	}
	return s.onMedium.KeepReadable(list)
}

// Checkpoints, backups, deletions and reclaim go on during a check, which finds no damage and begins only once.
// If the map pages that it reads are freed after all, it begins again.
func TestCheckpointsPassLongCheck(t *testing.T) {
	for forgets, wantAttempts := range map[bool]int32{false: 1, true: 2} {
		synctest.Test(t, func(t *testing.T) {
			c, ctx := mediumtest.NewCluster(t, 3), t.Context()
			defer c.Close()
			owner := c.Owner("primary")
			m := owner.Open(createMedium(t, owner, 4<<20).ID)
			store := slowCheck{onMedium{m}, new(atomic.Int32), forgets}
			v := mustOpen(t, store, Options{Mode: Writethrough})
			defer v.Abort()
			overwrite := func() {
				no(t, errors.Join(m.Roll(ctx, catalog.Hot), m.Roll(ctx, catalog.Bulk)))
				no(t, v.Write(ctx, nil, bytes.Repeat([]byte{1}, 64<<10), 2<<20, true))
				no(t, v.Checkpoint(ctx))
				time.Sleep(time.Second)
			}
			writeAndSnapshot(t, v, 1)
			overwrite()

			checked := make(chan error, 1)
			go func() { checked <- v.Check(progress.WithMeter(ctx)) }()
			time.Sleep(time.Second)
			mapSegment := v.durable.Load().tops[0].loc.Ordinal()
			no(t, v.DeleteVersion(ctx, 1))
			for range 5 {
				overwrite()
			}
			writeAndSnapshot(t, v, 1)
			if len(checked) > 0 {
				t.Error("the checkpoints have waited for the check")
			}
			no(t, <-checked)
			overwrite()
			time.Sleep(2 * reapRest)
			attempts := store.attempts.Load() / 2 // Each lists the segments for its claim, and again for their counts.
			if _, kept := m.LiveBlocks(mapSegment); kept || !v.gone(1) || attempts != wantAttempts {
				t.Errorf("after %d attempts, the old map is kept: %t; the deleted version is gone: %t", attempts, kept, v.gone(1))
			}
		})
	}
}

// However many checks there are, they use their share and one more claim.
func TestChecksQueueForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := budget.New(budget.MinMemory)
		share, checked := pool.Share(budget.Checks), make(chan error, 20)
		var peak atomic.Int64
		v := mustOpen(t, observedRoots{newMemStore(1<<20, 1), func() {
			time.Sleep(time.Second)
			peak.Store(max(peak.Load(), share.Used()))
		}}, Options{Mode: Writethrough, Memory: pool})
		defer v.Abort()
		writeAndSnapshot(t, v, 1)
		for range cap(checked) {
			go func() { checked <- v.Check(t.Context()) }()
		}
		for range cap(checked) {
			no(t, <-checked)
		}
		if peak.Load() < share.Limit() || peak.Load() > share.Limit()+checkBytes+1<<20 || share.Used() != 0 {
			t.Errorf("the checks use up to %d bytes of %d, and %d at the end", peak.Load(), share.Limit(), share.Used())
		}
	})
}
