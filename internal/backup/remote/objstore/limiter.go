package objstore

import (
	"context"

	"github.com/atollstore/atoll/internal/base/qos"
)

// limiter spreads a store's transfers over time.
type limiter struct {
	rate  int64 // rate is in bytes per second, and 0 is no limit.
	bytes qos.ByteRate
}

// piece returns how many of n bytes to move at once: so few that no connection falls silent.
func (l *limiter) piece(n int) int {
	if l.rate == 0 {
		return n
	}
	return min(n, qos.Step(l.rate))
}

// wait blocks until the rate allows n more bytes.
func (l *limiter) wait(ctx context.Context, n int) error {
	return l.bytes.Wait(ctx, n, func() int64 { return l.rate })
}
