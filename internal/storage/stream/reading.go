package stream

import (
	"context"
	"sync/atomic"
	"time"
)

// readingContext ends when its reads make no progress. It embeds the parent rather than idle, so that
// contexts that are derived from it take their error from Err.
type readingContext struct {
	context.Context
	nodes   *Nodes
	idle    context.Context
	last    atomic.Int64 // A read last succeeded at this time of Nodes.now.
	expired atomic.Bool
}

type readingKey struct{}

// WhileReading returns a context whose deadline passes once no read, scan of headers or recovery
// under it has made progress for limit.
func (n *Nodes) WhileReading(ctx context.Context, limit time.Duration) (_ context.Context, cancel context.CancelFunc) {
	c := &readingContext{nodes: n}
	c.Context = context.WithValue(ctx, readingKey{}, c)
	c.last.Store(int64(n.now()))
	c.idle, cancel = untilIdle(ctx, limit, func() time.Duration {
		idle := n.now() - time.Duration(c.last.Load())
		c.expired.Store(idle >= limit)
		return idle
	})
	return c, cancel
}

func (c *readingContext) Done() <-chan struct{} { return c.idle.Done() }

func (c *readingContext) Err() error {
	err := c.idle.Err()
	if err != nil && c.expired.Load() {
		return context.DeadlineExceeded
	}
	return err
}

// noteRead extends ctx if it comes from WhileReading.
func (n *Nodes) noteRead(ctx context.Context) {
	c, ok := ctx.Value(readingKey{}).(*readingContext)
	if ok {
		c.last.Store(int64(n.now()))
	}
}

// ProgressOf returns a function that extends ctx as a read does. It is for reads that cannot run under ctx.
func ProgressOf(ctx context.Context) func() {
	c, ok := ctx.Value(readingKey{}).(*readingContext)
	return func() {
		if ok && c.idle.Err() == nil {
			c.nodes.noteRead(c)
		}
	}
}
