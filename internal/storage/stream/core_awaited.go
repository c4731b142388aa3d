package stream

import (
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// A wait for a node goes on across retries until the writer acknowledges a batch. So a node whose connections keep
// breaking stalls like one that is silent, and a silent server costs one replica timeout however many disks it has.

// siblingWait is how long a node has to answer before the wait for another node of its server counts against it.
const siblingWait = time.Second

// nodeWait is the wait for a node whose request was lost or given up.
type nodeWait struct {
	since  time.Duration // The wait began at this time of writerCore.awake.
	server bool          // The node's whole server may be at fault.
}

// await notes that a request has ended without the node's answer.
func (c *writerCore) await(node atoll.NodeID, asked time.Duration, server bool) {
	began := max(asked, c.awake-c.cfg.nodes.sinceAppend(node))
	c.awaited[node] = nodeWait{c.awaitedSince(node, began, false), server}
}

// awaitedSince returns when the wait for a node began: with the given request, with an earlier one or, if siblings
// count, with one to another node of its server.
func (c *writerCore) awaitedSince(node atoll.NodeID, asked time.Duration, siblings bool) time.Duration {
	if wait, ok := c.awaited[node]; ok {
		asked = min(asked, wait.since)
	}
	if since, ok := c.serverAwaitedSince(node); ok && siblings {
		asked = min(asked, since)
	}
	return asked
}

// serverAwaitedSince returns the oldest wait for a sibling of a node that may be their server's fault.
func (c *writerCore) serverAwaitedSince(node atoll.NodeID) (since time.Duration, ok bool) {
	since = c.awake
	for other, wait := range c.awaited {
		if wait.server && c.cfg.nodes.siblings(node, other) {
			since, ok = min(since, wait.since), true
		}
	}
	return since, ok
}

// pass lets time go by. The time that the catalog takes does not count against nodes.
func (c *writerCore) pass(d time.Duration) {
	c.awake += d
	if c.cur != nil || c.next == nil || c.next.state == segCreating {
		return
	}
	for node, wait := range c.awaited {
		c.awaited[node] = nodeWait{wait.since + d, wait.server}
	}
}

// requestFailed reports a node whose request ended with an error. A delay becomes a stall after the replica timeout,
// or after twice that if the node completes other writers' appends while this one's connections keep breaking.
func (c *writerCore) requestFailed(node atoll.NodeID, asked time.Duration, err error) {
	if isDelay(err) {
		connection := errors.Is(err, wire.ErrInterrupted)
		c.await(node, asked, connection)
		waited := c.awake - c.awaitedSince(node, c.awake, connection)
		timedOut := min(waited, c.cfg.nodes.sinceAppend(node)) >= c.cfg.stall || connection && waited >= 2*c.cfg.stall
		stalled := timedOut || c.cfg.nodes.expendable(node, true)
		if stalled && connection {
			err = fmt.Errorf("%w: %w", err, errServerStalled)
		} else if stalled {
			err = fmt.Errorf("%w: %w", err, errStalled)
		}
	}
	c.suspect(node, err)
}
