package volume

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A wait for the reaper or the compactor lasts maxPolls times pollEvery at most.
const (
	pollEvery = 100 * time.Millisecond
	maxPolls  = 3000
)

// AwaitFreed waits until what deleted versions and restores have left counts as free.
func (v *Volume) AwaitFreed(ctx context.Context) error {
	if err := v.Checkpoint(ctx); err != nil {
		return err
	}
	if err := v.awaitReaper(ctx); err != nil {
		return err
	}
	return v.Checkpoint(ctx)
}

// awaitReaper gives the reaper time to remove the versions that were deleted.
func (v *Volume) awaitReaper(ctx context.Context) error {
	v.kickReaper()
	for idle, polls := 0, 0; idle < 2 && polls < maxPolls && slices.ContainsFunc(v.store.State().Versions, deleting); polls++ {
		if err := pollPause(ctx); err != nil {
			return err
		}
		idle++
		if v.reclaim.reapDue.Load() || v.reclaim.working.Load() > 0 {
			idle = 0
		}
	}
	v.detach(ctx)
	return nil
}

func pollPause(ctx context.Context) error {
	select {
	case <-time.After(pollEvery):
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", atoll.ErrTimeout, ctx.Err())
	}
}
