package objstore

import (
	"context"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// limiter spreads transfers over time. A nil limiter never waits.
type limiter struct {
	rate int64 // rate is in bytes per second.

	mu   sync.Mutex
	paid time.Time // paid is when the rate allows the next byte.
}

// limiterSlack is how much idle time is made up for, so that late timers do not lower the rate.
const limiterSlack = 50 * time.Millisecond

func newLimiter(rate int64) *limiter {
	if rate == 0 {
		return nil
	}
	return &limiter{rate: rate}
}

// piece returns how many of n bytes to move at once: so few that no connection falls silent.
func (l *limiter) piece(n int) int {
	if l == nil {
		return n
	}
	return int(min(int64(n), l.rate/16))
}

// wait blocks until the rate allows n more bytes.
func (l *limiter) wait(ctx context.Context, n int) error {
	if l == nil {
		return ctx.Err()
	}
	l.mu.Lock()
	if earliest := time.Now().Add(-limiterSlack); l.paid.Before(earliest) {
		l.paid = earliest
	}
	l.paid = l.paid.Add(time.Duration(int64(n) * int64(time.Second) / l.rate))
	until := l.paid
	l.mu.Unlock()
	return retry.Sleep(ctx, time.Until(until))
}
