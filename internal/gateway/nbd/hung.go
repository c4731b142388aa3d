package nbd

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
)

// The memory of a request cannot be reclaimed while its device hangs, and a few such devices can hold a whole share. So
// that the others go on, each device may then have bypassBytes, or one larger request, beyond the share.
const bypassBytes = 2 << 20

// cohort counts what is still held of the grants that were made in one period.
type cohort struct {
	held  atomic.Int64
	ended time.Time // clients.mu guards this field.
}

// hungBytes returns how much has been held for budget.StallTime, as far as earlier calls have
// seen. fresh is set in one call a second.
func (cs *clients) hungBytes(now time.Time) (n int64, fresh bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	fresh = now.Sub(cs.mu.looked) >= time.Second
	if fresh {
		last := cs.young.Swap(&cohort{})
		last.ended, cs.mu.looked = now, now
		cs.mu.cohorts = slices.DeleteFunc(append(cs.mu.cohorts, last), func(c *cohort) bool {
			return c != last && c.held.Load() == 0 // A grant may just be joining the last cohort.
		})
	}
	for _, c := range cs.mu.cohorts {
		if now.Sub(c.ended) >= budget.StallTime {
			n += c.held.Load()
		}
	}
	return n, fresh
}

// blocked reports whether hung requests leave too little of the share for n bytes. If they hang on
// their clients, these are disconnected in time.
func (c *conn) blocked(n int64) bool {
	hung, fresh := c.clients.hungBytes(time.Now())
	if hung > 0 && fresh {
		c.s.evictStalled(c.clients, nil)
	}
	limit := c.clients.share.Limit()
	return hung > 0 && hung+max(n, limit/4) > limit
}

// awaitShare returns when g may take n bytes: of the share, or of its device's bypass.
func (c *conn) awaitShare(ctx context.Context, g *grant, n int64) error {
	// A request that is larger than the share does not depend on the overdraft, which a device
	// that hangs may have: the whole share will do.
	want := min(n, c.clients.share.Limit())
	if g.claim.Try(want) {
		return nil
	}
	if !c.blocked(want) {
		if err := c.waitUnblocked(ctx, g, want); err == nil || ctx.Err() != nil {
			return err
		}
	}
	c.overQuota.Store(true)
	defer c.overQuota.Store(false)
	if err := g.quota.bypass.Acquire(ctx, min(n, bypassBytes)); err != nil {
		return err
	}
	g.bypassed = true
	return nil
}

// waitUnblocked waits for n bytes of the share, and fails when ctx ends or the share is blocked.
func (c *conn) waitUnblocked(ctx context.Context, g *grant, n int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watch := time.AfterFunc(time.Second, func() {
		defer cancel()
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for ctx.Err() == nil && !c.blocked(n) {
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	defer watch.Stop()
	return g.claim.WaitUnbounded(ctx, n)
}
