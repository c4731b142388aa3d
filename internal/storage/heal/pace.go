package heal

import (
	"context"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
)

// limiter holds a node's work to a rate of its own, and to what users leave of
// the process's.
type limiter struct {
	rate  func() int64 // bytes a second; 0: as many as can be
	users *qos.Background
	mu    sync.Mutex
	next  time.Time
	at    int64 // at is the rate that next was computed with.
}

// Wait implements qos.Pacer. A new rate ends the wait within a second.
func (l *limiter) Wait(ctx context.Context, bytes int) error {
	rate := l.rate()
	for d := l.take(bytes, rate, time.Now()); d > 0 && l.rate() == rate; d -= time.Second {
		if retry.Sleep(ctx, min(d, time.Second)) != nil {
			return ctx.Err()
		}
	}
	return l.users.Wait(ctx, bytes)
}

// take enters bytes and returns how long to wait before they are moved.
func (l *limiter) take(bytes int, rate int64, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.next
	if at.Before(now) || rate != l.at {
		at = now
	}
	if l.at = rate; rate <= 0 {
		return 0
	}
	l.next = at.Add(time.Duration(float64(bytes) / float64(rate) * float64(time.Second)))
	return at.Sub(now)
}

// repairRate returns the limit of one node's copying.
func (h *Healer) repairRate() int64 {
	if rate := h.opts.Catalog.State().Overrides.RepairRate; rate != nil {
		return *rate
	}
	return h.opts.Rate
}
