package resp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The session of a client that tracks keys begins with CLIENT TRACKING, and the primary pushes
// invalidations between its replies, in either version of the protocol. So a goroutine reads such
// a session all the time, and hands the replies to whoever asks.

// The primary pushes these kinds of message.
const (
	pushKeys  = "keys"  // The names of the invalid keys follow.
	pushAll   = "all"   // Everything is invalid.
	pushMoved = "moved" // A broadcast has to look for its database elsewhere.
)

// cachingMark is a request without a reply: the one that follows came after CLIENT CACHING.
const cachingMark = "atoll-caching"

// request returns the command that begins the same tracking at the primary, or nil for a nil tracker.
func (t *tracker) request() [][]byte {
	if t == nil {
		return nil
	}
	a := append([]string{"client", "tracking", "on"},
		flagNames(namedFlag{t.broadcast, "bcast"}, namedFlag{t.optIn, "optin"}, namedFlag{t.optOut, "optout"}, namedFlag{t.noLoop, "noloop"})...)
	if !slices.Contains(t.prefixes, "") { // The empty prefix covers all others.
		for _, prefix := range t.prefixes {
			a = append(a, "prefix", prefix)
		}
	}
	return words(a...)
}

// beginTracking sends tracker.request on a new session. It closes the session after an error.
func (f *far) beginTracking(ctx context.Context, request [][]byte) error {
	stop := context.AfterFunc(ctx, func() { _ = f.nc.Close() })
	_, err := f.nc.Write(appendRequest(nil, request...))
	var reply []byte
	if err == nil {
		reply, err = appendReply(nil, f.r)
	}
	switch {
	case !stop() || err != nil:
		err = fmt.Errorf("begin to track keys: %v: %w", errors.Join(err, ctx.Err()), atoll.ErrUnreachable)
	case reply[0] == '+':
		return nil
	default:
		err = fmt.Errorf("begin to track keys: %s: %w", bytes.TrimSpace(reply[1:]), atoll.ErrUnavailable)
	}
	_ = f.nc.Close() // The earlier error matters more.
	return err
}

// receiveRemote starts to read a session that tracks keys, until it ends or life does.
func (t *tracker) receiveRemote(life context.Context, f *far) {
	l := t.c.l
	if t.broadcast {
		t.lose() // Tracking at this server ends.
		t.remote = true
		t.endGap()
	}
	f.replies, f.ended = make(chan begunReply), make(chan struct{})
	inLoop := func(push [][]byte) {
		done := make(chan struct{})
		if l.post(func() { t.pushed(f, push); close(done) }) {
			closedInTime(life, done)
		}
	}
	l.wg.Go(func() {
		defer close(f.ended)
		for life.Err() == nil {
			reply, rest, err := beginReply(nil, f.r)
			switch {
			case err != nil:
				inLoop(nil)
				return
			case reply[0] == '>' && !bytes.HasPrefix(reply, []byte(waitNotice)):
				inLoop(bulkStrings(reply))
			default:
				f.handOver(life, begunReply{reply, rest})
			}
		}
	})
}

// appendNext is beginReply for the next reply of a session.
func (f *far) appendNext(out []byte) ([]byte, *replyReader, error) {
	if f.replies == nil {
		return beginReply(out, f.r)
	}
	select {
	case reply := <-f.replies:
		if len(out) == 0 {
			return reply.head, reply.rest, nil
		}
		return append(out, reply.head...), reply.rest, nil
	case <-f.ended:
		return out, nil, atoll.ErrClosed
	}
}

// pushed takes what the primary has pushed; nil is the end of the session.
func (t *tracker) pushed(f *far, push [][]byte) {
	c := t.c
	switch {
	case c.far != f || t.ended:
	case len(push) > 0 && is(push[0], pushKeys):
		for _, key := range push[1:] {
			t.invalidate(string(key))
		}
	case len(push) > 0 && is(push[0], pushAll):
		t.invalidateAll()
	default:
		if len(push) > 0 { // The servers may disagree for a while on who is the primary.
			t.attachAfter(farPauseMax)
		}
		f.stale = true
		t.loseRemote()
		c.l.again = append(c.l.again, c)
	}
}

// loseRemote is called when the session at the primary ends.
func (t *tracker) loseRemote() {
	if t.remote {
		t.remote, t.gap = false, t.broadcast
		t.invalidateAll()
	}
}

// passCaching puts a cachingMark before the request that was just added, if it needs one. If the request is withdrawn,
// this server reads the mark too.
func (c *conn) passCaching() {
	if f := c.far; c.tracker != nil && c.tracker.caching {
		f.request = slices.Insert(f.request, f.starts[len(f.starts)-1], appendRequest(nil, []byte(cachingMark))...)
	}
}

// pushToGateway gives invalidations to the server that the client is connected to.
func (c *conn) pushToGateway(p invalidations, keys []string) {
	switch {
	case p.moved:
		keys = []string{pushMoved}
	case p.all:
		keys = []string{pushAll}
	default:
		keys = slices.Insert(keys, 0, pushKeys)
	}
	c.head('>', len(keys))
	c.texts(keys...)
}
