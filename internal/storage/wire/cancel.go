package wire

import (
	"context"
	"sync"
	"time"
)

// This file ends a request at the server once its caller has given up (L11).

// sendCancel tells the server that nobody waits for a request, if the server takes that.
func (c *conn) sendCancel(id uint64) {
	if !c.cancels.Load() {
		return
	}
	if p := c.out.begin(0); p != nil {
		c.out.commit(p, &header{method: mCancel, id: id}, nil, nil, 0)
		c.out.signal()
	}
}

// cancelJob cancels the request with an id. Only the receiving goroutine calls it.
func (c *session) cancelJob(id uint64) {
	for _, j := range c.jobs[:c.made] {
		if j.id == id {
			j.caller.leave()
		}
	}
}

// caller is the client of a job, as the server knows it.
type caller struct {
	mu     sync.Mutex
	gone   bool
	cancel context.CancelFunc // It is nil until the job has a context.
}

// reset prepares for the job's next request.
func (c *caller) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gone, c.cancel = false, nil
}

func (c *caller) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gone = true; c.cancel != nil {
		c.cancel()
	}
}

func (c *caller) hasLeft() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.gone
}

// context returns a context that ends after a time, or when the caller leaves.
func (c *caller) context(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx, c.cancel = context.WithTimeout(ctx, limit); c.gone {
		c.cancel()
	}
	return ctx, c.cancel
}
