package stream

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// retryBurst retries may begin at once, and one more for each retryEvery.
	retryBurst = 32
	retryEvery = 500 * time.Millisecond
)

var errNoRetry = fmt.Errorf("too many retries at this server are failing: %w", atoll.ErrBusy)

// RetryBudget bounds the work that the writers, repairs and opens of a process repeat. Retries that fail get a
// slow, fixed rate however many media wait. Each that succeeds pays for two more, so the rate grows exponentially once
// the fault has ended. The zero value is full. All methods may be called concurrently.
type RetryBudget struct {
	mu     sync.Mutex
	fullAt time.Time // Without further retries, the budget is full again at this time.
}

// Retries returns the budget of this process.
func (n *Nodes) Retries() *RetryBudget { return &n.retries }

// Allow reports whether a retry may begin now, and if so counts it.
func (b *RetryBudget) Allow() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	owed := max(b.fullAt.Sub(now), 0) + retryEvery
	if owed > retryBurst*retryEvery {
		return false
	}
	b.fullAt = now.Add(owed)
	return true
}

// Attempt runs try, and pays for it first if it is a retry. Only an attempt after a timeout should count as one: other
// failures come from no load, and can last long enough to leave the writers nothing.
func (b *RetryBudget) Attempt(ctx context.Context, isRetry bool, try func() error) error {
	if !isRetry {
		return try()
	}
	if err := b.wait(ctx); err != nil {
		return err
	}
	ProgressOf(ctx)() // A retry that has waited long would otherwise time out at once.
	err := try()
	if err == nil {
		b.succeeded()
	}
	return err
}

// wait returns once a retry may begin, or with ErrTimeout when ctx ends.
func (b *RetryBudget) wait(ctx context.Context) error {
	for backoff := retry.NewBackoff(10*time.Millisecond, retryEvery); !b.Allow(); {
		if backoff.Wait(ctx) != nil {
			return fmt.Errorf("wait to retry: %v: %w", errNoRetry, atoll.ErrTimeout)
		}
	}
	return nil
}

// succeeded notes that a retry has had success.
func (b *RetryBudget) succeeded() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fullAt = b.fullAt.Add(-2 * retryEvery)
}
