package resp

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/db"
)

const (
	// quiesceWait is how long Quiesce waits for transactions and long commands to end.
	quiesceWait = 250 * time.Millisecond
	// scanPause is how long after its last step an unfinished scan counts as abandoned.
	scanPause = 5 * time.Second
	// spanMemory is how long a user's databases stay after a command has needed two of them at one primary.
	spanMemory = time.Hour
)

// handovers is what the loop knows about moves of its databases.
type handovers struct {
	pending map[*db.DB]context.Context // Each context ends when its database's handover is over.
	spanned map[string]time.Time       // A user's command last used several databases at this time.
}

// Quiesce reports whether a database can leave without any client losing state. New transactions with WATCH
// wait until ctx ends, which it must once the database is closed or is known to stay.
func (s *Server) Quiesce(ctx context.Context, d *db.DB) bool {
	s.l.post(func() { s.handovers.pending[d] = ctx })
	context.AfterFunc(ctx, func() {
		s.l.post(func() {
			if s.handovers.pending[d] == ctx {
				delete(s.handovers.pending, d)
			}
		})
	})
	for deadline := time.Now().Add(quiesceWait); ; {
		if pinned, err := inLoop(ctx, s, func() bool { return s.pins(d) }); err != nil || !pinned {
			return err == nil
		}
		if time.Now().After(deadline) || retry.Sleep(ctx, 5*time.Millisecond) != nil {
			return false
		}
	}
}

// pins reports whether some client relies on this server being a database's primary.
func (s *Server) pins(d *db.DB) bool {
	for key, o := range s.dbs {
		user, _, _ := strings.Cut(key, "\x00")
		if o.DB == d && (s.l.now.Sub(o.scanned) < scanPause || s.l.now.Sub(s.handovers.spanned[user]) < spanMemory) {
			return true
		}
	}
	for _, c := range s.l.conns {
		if c.pins(d) {
			return true
		}
	}
	return s.l.jobs.holds(d)
}

// pins reports whether the client watches keys of a database, or is in a long command that may use it.
func (c *conn) pins(d *db.DB) bool {
	if c.away && c.last == "sync" || slices.ContainsFunc(c.watched, func(w watch) bool { return w.db == d }) {
		return true
	}
	awayWithValue := c.away && (c.long.came != nil || c.last == "migrate")
	if c.long.going == nil && c.long.coming == nil && !awayWithValue {
		return false
	}
	o := c.l.s.known(c.user, c.dbName)
	return o != nil && o.DB == d
}

// defersWatch makes a client's first WATCH wait for a pending handover, and reports whether it does.
func (c *conn) defersWatch(cmd *command, a [][]byte) bool {
	if cmd.name != "watch" || len(c.watched) > 0 || c.multi != nil {
		return false
	}
	handover := c.l.s.handovers.pending[c.db.DB]
	if handover == nil || handover.Err() != nil {
		return false
	}
	cloneAll(a)
	c.leaveFor(func() func() {
		<-handover.Done()
		return func() { c.resume(cmd, a) }
	})
	return true
}

// originOf names the server at the other end of a connection, or returns "".
func (s *Server) originOf(peer net.Conn) string {
	conn, ok := peer.(*tls.Conn)
	if !ok || s.o.Origin == nil {
		return ""
	}
	state := conn.ConnectionState()
	return s.o.Origin(&state)
}

// countRequest reports a request of the client to whoever opened the database.
func (c *conn) countRequest(o *opened) {
	if o.Count != nil {
		o.Count(c.origin, 0)
	}
}

// noteTransaction counts a transaction, and notes whether it uses several databases.
func (c *conn) noteTransaction(p plan) {
	for _, x := range p {
		if !x.used {
			continue
		}
		c.countRequest(x.o)
		if x.name != c.dbName || slices.ContainsFunc(c.watched, func(w watch) bool { return w.db != x.o.DB }) {
			c.noteSpan()
		}
	}
}

// noteSpan notes that the client needs two databases to have the same primary.
func (c *conn) noteSpan() { c.l.s.handovers.spanned[c.user] = c.l.now }

// noteScan notes whether a scan goes on. Only this server knows its cursor.
func (c *conn) noteScan(unfinished bool) {
	if c.db != nil && unfinished {
		c.db.scanned = c.l.now
	}
}
