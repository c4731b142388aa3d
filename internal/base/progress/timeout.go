package progress

import (
	"context"
	"errors"
	"sync"
	"time"
)

// distantDeadline is the deadline that work reports if it has no fixed one. Without any, lower layers would set short ones.
const distantDeadline = 365 * 24 * time.Hour

var errStalled = errors.New("no progress")

// WithTimeout returns a context with a meter. It ends with context.DeadlineExceeded once that has not advanced for limit.
func WithTimeout(parent context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	parent = WithMeter(parent)
	if limit <= 0 {
		return context.WithTimeout(parent, limit)
	}
	life, cancel := context.WithCancelCause(parent)
	c := &timeoutContext{Context: parent, life: life, limit: limit}
	var fixed bool
	if c.deadline, fixed = parent.Deadline(); !fixed {
		c.deadline = time.Now().Add(distantDeadline)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timer = time.AfterFunc(limit, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if left := From(parent).timeLeft(limit); left <= 0 {
			cancel(errStalled)
		} else if life.Err() == nil {
			c.timer.Reset(left)
		}
	})
	return c, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		cancel(nil)
		c.timer.Stop()
	}
}

// Timeout returns the limit of the WithTimeout that bounds ctx, or 0.
func Timeout(ctx context.Context) time.Duration {
	c, _ := ctx.Value(timeoutKey{}).(*timeoutContext)
	deadline, _ := ctx.Deadline()
	if c == nil || !deadline.Equal(c.deadline) { // Values outlive context.WithoutCancel.
		return 0
	}
	return c.limit
}

func (m *Meter) timeLeft(limit time.Duration) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pauses > 0 {
		return limit
	}
	return limit - time.Since(m.last)
}

type timeoutKey struct{}

// timeoutContext ends with life, but hides it from derived contexts, which would inherit context.Canceled.
type timeoutContext struct {
	context.Context
	life     context.Context
	limit    time.Duration
	deadline time.Time

	mu    sync.Mutex
	timer *time.Timer
}

// Deadline implements context.Context.
func (c *timeoutContext) Deadline() (time.Time, bool) { return c.deadline, true }

// Done implements context.Context.
func (c *timeoutContext) Done() <-chan struct{} { return c.life.Done() }

// Err implements context.Context.
func (c *timeoutContext) Err() error {
	err := c.life.Err()
	if err != nil && context.Cause(c.life) == errStalled {
		return context.DeadlineExceeded
	}
	return err
}

// Value implements context.Context.
func (c *timeoutContext) Value(key any) any {
	if key == (timeoutKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// AfterFunc saves package context a goroutine for each derived context.
func (c *timeoutContext) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.life, f) }
