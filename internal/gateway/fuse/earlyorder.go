package fuse

import (
	"encoding/binary"
	"sync/atomic"
)

// This file is the primary's side of early answers (writebehind.go).

// earlyOrder makes a relay's requests wait for the early ones before them. If one of those fails, its program cannot be
// told. So nothing more runs and the connection ends, which leaves the request to a recovery.
type earlyOrder struct {
	last   chan struct{} // last is closed when all early requests so far have run. Only the connection's reader uses it.
	failed atomic.Bool
}

// position is a request's place in the order.
type position struct {
	order *earlyOrder
	after chan struct{} // after is nil if there has been no early request.
	done  chan struct{} // done is nil unless the request is early.
}

func (o *earlyOrder) next(early bool) position {
	p := position{order: o, after: o.last}
	if early {
		p.done = make(chan struct{})
		o.last = p.done
	}
	return p
}

// due reports whether run would not wait.
func (p position) due() bool { return p.after == nil || isClosed(p.after) }

// run waits until the request is due, and calls answer unless an early request has failed. Each request that it waits for has a deadline.
func (p position) run(answer func()) (ran bool) {
	if p.after != nil {
		<-p.after
	}
	if p.done != nil {
		defer close(p.done)
	}
	if p.order.failed.Load() {
		return false
	}
	answer()
	return true
}

// fulfills reports whether an answer confirms the early answer to a request.
func fulfills(request, answer []byte) bool {
	if len(answer) < replyHeader+4 || replyError(answer) != 0 {
		return false
	}
	return opcode(request) != opWrite || int(binary.NativeEndian.Uint32(answer[replyHeader:])) == len(request)-writeHeaders
}

// handleEarly runs a request that the relay has answered.
func (c *remote) handleEarly(p []byte) {
	s := c.responder
	s.usage.count(opcode(p), len(p))
	answer := s.run(p)
	if fulfills(p, answer) {
		s.link.reply(answer, nil)
		return
	}
	c.o.Log.Warn("change of a new file failed; its mount reconnects to repeat it", "err", replyError(answer))
	c.early.failed.Store(true)
	c.hangUp()
}

// takeReturn ends a write lease, once its changes are made.
func (c *remote) takeReturn(p []byte) {
	id, end, position := requestID(p), c.responder.raw.c.ReturnWriteLease(nodeID(p)), c.early.next(false)
	finish := func() {
		succeeded := position.run(func() {})
		if end(succeeded); succeeded && id != 0 {
			_ = c.send(replyTo(id, 0, nil), nil) // A failed send closes the connection.
		}
	}
	if position.due() {
		finish()
	} else {
		c.requests.Go(finish)
	}
}

// grantLeases adds the relay's own leases to an answer that is about to be sent: see newdirs.go and writebehind.go.
func (r *raw) grantLeases(request, answer []byte) {
	out := createOut(answer)
	if opcode(request) != opCreate || out == nil || !r.leasesDirs.Load() {
		return
	}
	dir := r.node(nodeID(request))
	out.SetEntryTimeout(r.c.RenewLease(dir))
	if r.leasesWrites.Load() && out.AttrTimeout() > 0 && r.c.LeaseWrites(dir, out.NodeId) {
		out.BackingID = grantsWrites
	}
}
