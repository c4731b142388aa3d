package heal

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A higher rate takes effect within a second, however much was owed at the old one.
func TestLimiterFollowsItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rate atomic.Int64
		rate.Store(1)
		l, start := &limiter{rate: rate.Load}, time.Now()
		time.AfterFunc(9500*time.Millisecond, func() { rate.Store(1000) })
		for i, want := range []time.Duration{0, 10 * time.Second, 10 * time.Second, 12 * time.Second} {
			if err := l.Wait(t.Context(), 2000); err != nil || time.Since(start) != want {
				t.Errorf("wait %d ends after %v, want %v: %v", i, time.Since(start), want, err)
			}
		}
	})
}
