package resp

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// When go-redis or node-redis learns of a new master, it drops its connections to the old one and repeats their
// unanswered commands. So a server that stops first makes sure that none of those commands has run.

const (
	// yieldAnswerWait is how long the commands under way may take.
	yieldAnswerWait = time.Second
	// yieldReadWait is the time that clients have to read their last replies.
	yieldReadWait = 250 * time.Millisecond
	// yieldEventWait is the time that Sentinels have to announce the new masters. The events must arrive while the
	// connections are open, because ioredis gives up permanently if one interrupts a reconnect.
	yieldEventWait = 2 * announcePause
	// yieldPoll is the pause between two looks at the clients.
	yieldPoll = 10 * time.Millisecond
)

// YieldMasters stops reading requests at the ports of masters, calls resign when their clients have all replies, and
// waits for them to leave. Close must follow.
func (s *Server) YieldMasters(resign func()) {
	s.l.post(func() { s.yielding = true })
	connected := func(*conn) bool { return true }
	s.awaitMasterClients(yieldAnswerWait, (*conn).finishCommands)
	s.awaitMasterClients(yieldReadWait, connected)
	resign()
	s.awaitMasterClients(yieldEventWait, connected)
}

// awaitMasterClients calls pending in the loop for each client of a master's port, until it is false for all.
func (s *Server) awaitMasterClients(limit time.Duration, pending func(*conn) bool) {
	ctx, cancel := context.WithTimeout(s.running, limit)
	defer cancel()
	for {
		waits, _ := inLoop(ctx, s, func() (waits bool) { // An error ends the wait.
			for _, c := range s.l.conns {
				if c.master != "" && pending(c) {
					waits = true
				}
			}
			return waits
		})
		if !waits || retry.Sleep(ctx, yieldPoll) != nil {
			return
		}
	}
}

// finishCommands disconnects a blocked client, which could be served at any later time. It reports whether
// the client is still owed a reply.
func (c *conn) finishCommands() bool {
	if c.wait != nil || c.waitsRemotely() {
		c.unblock()
		c.leave()
	}
	return c.leaving || c.in || c.away || c.end() > c.sent || c.long.going != nil || len(c.parser.rest) > 0
}

// holdInput reports whether the client's next requests must stay unread, and disconnects it if it has hung up.
// A request that has partly arrived is read on, because go-redis repeats the whole of a divided pipeline.
func (c *conn) holdInput() bool {
	if !c.l.s.yielding || c.master == "" || len(c.parser.rest) > 0 {
		return false
	}
	if c.half {
		c.leave()
	}
	return true
}
