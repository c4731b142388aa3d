package qos

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A higher rate takes effect within a second, however much was owed at the old one.
func TestByteRateFollowsItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			limiter ByteRate
			rate    atomic.Int64
		)
		rate.Store(1)
		start := time.Now()
		time.AfterFunc(9500*time.Millisecond, func() { rate.Store(1000) })
		time.AfterFunc(15*time.Second, func() { rate.Store(0) })
		for i, want := range []time.Duration{12 * time.Second, 14 * time.Second, 15 * time.Second, 15 * time.Second} {
			if err := limiter.Wait(t.Context(), 2000, rate.Load); err != nil || time.Since(start).Round(time.Second) != want {
				t.Errorf("wait %d ends after %v, want %v: %v", i, time.Since(start), want, err)
			}
		}
	})
}
