package qos

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/atollstore/atoll/internal/base/retry"
)

// ByteRate holds transfers of any size to a common rate. Its zero value is ready for concurrent use.
type ByteRate struct {
	mu     sync.Mutex
	bucket *rate.Limiter
}

// Wait returns when bytes may be moved, or with the error of ctx. perSecond returns the rate, or 0 for no limit.
// It is asked again after each Step, so a new rate also applies to those who wait.
func (r *ByteRate) Wait(ctx context.Context, bytes int, perSecond func() int64) error {
	for limit := perSecond(); bytes > 0 && limit > 0; limit = perSecond() {
		n := min(bytes, Step(limit))
		if err := retry.Sleep(ctx, r.reserve(n, limit)); err != nil {
			return err
		}
		bytes -= n
	}
	return ctx.Err()
}

// Step returns how many bytes a rate allows in one piece. As much idle time is made up for, so that late timers do not
// lower the rate.
func Step(perSecond int64) int { return int(max(1, perSecond/16)) }

// reserve returns how long n bytes have to wait. A new rate begins with neither debt nor credit.
func (r *ByteRate) reserve(n int, perSecond int64) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.bucket == nil || r.bucket.Limit() != rate.Limit(perSecond) || r.bucket.Burst() != Step(perSecond) {
		r.bucket = rate.NewLimiter(rate.Limit(perSecond), Step(perSecond))
		r.bucket.AllowN(now, Step(perSecond))
	}
	return r.bucket.ReserveN(now, n).DelayFrom(now)
}
