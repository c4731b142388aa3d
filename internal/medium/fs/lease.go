package fs

import (
	"context"
	"time"
)

// Lease lets the client answer from a cache until it is closed, and reports whether it may:
// one client at a time can, or any number where nothing changes. Calls of others that change
// something then return after recall has, which is to wait until all that Notify was told
// before has left the cache. No lock is held meanwhile, so the client's own calls go on. Two
// with a lease could wait for each other.
func (c *Client) Lease(recall func()) bool {
	if s := c.session; s == nil {
		c.recall = recall
	} else {
		s.recall.Store(&recall)
		if c.awaitCrashed() != nil {
			return false
		}
	}
	return c.f.opts.ReadOnly || c.f.clients.lessee.CompareAndSwap(nil, c)
}

// settle ends a call that may have changed something (F6). The trash works within the calls of
// others, also of the one who has the lease.
func (c *Client) settle() {
	if c == c.f.trash.c {
		return
	}
	c.f.leases.awaitLate(c.id)
	if l := c.f.clients.lessee.Load(); l != nil && l.id != c.id {
		c.awaitUnreachableCaches() // The client may resume meanwhile, and then has to catch up.
		l.recall()
	}
	c.awaitUnreachableCaches()
}

// Shared reports whether there ever was another client beside this one.
func (c *Client) Shared() bool { return c.shared.Load() }

// appendPause is how long others wait for the rest of an append.
const appendPause = 250 * time.Millisecond

// unfinished is an append of which more may come.
type unfinished struct {
	by    *Client
	until time.Time
	done  chan struct{}
}

// lockEnd locks a file to append to it, when no other client is in the middle of that. With more,
// this one is.
func (c *Client) lockEnd(ctx context.Context, in *inode, more bool) error {
	in.mu.Lock()
	for u := in.unfinished; u != nil && u.by.id != c.id && time.Now().Before(u.until); u = in.unfinished {
		in.mu.Unlock()
		select {
		case <-u.done:
		case <-time.After(time.Until(u.until)):
		case <-ctx.Done():
			return ctx.Err()
		}
		in.mu.Lock()
	}
	if in.unfinished != nil {
		close(in.unfinished.done)
		in.unfinished = nil
	}
	if more {
		in.unfinished = &unfinished{c, time.Now().Add(appendPause), make(chan struct{})}
	}
	return nil
}
