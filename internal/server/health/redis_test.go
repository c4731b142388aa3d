package health

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Only a loop that misses the deadline is a problem, and not one that is slow or has ended.
func TestStalledRedisIsAProblem(t *testing.T) {
	for _, row := range []struct {
		takes    time.Duration
		result   error
		problems int
	}{{0, nil, 0}, {redisProbeWait - time.Second, nil, 0}, {0, atoll.ErrClosed, 0}, {time.Hour, nil, 1}} {
		synctest.Test(t, func(t *testing.T) {
			found := redisProblems(t.Context(), func(ctx context.Context) error {
				select {
				case <-time.After(row.takes):
					return row.result
				case <-ctx.Done():
					return atoll.ErrTimeout
				}
			}, "alpha")
			if len(found) != row.problems {
				t.Errorf("%v after %v: %v", row.result, row.takes, found)
			}
		})
	}
}
