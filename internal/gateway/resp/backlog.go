package resp

import (
	"cmp"
	"slices"
	"time"
)

// A round is one pass of the event loop: it runs the commands that have arrived, and then sends all their replies. Many
// commands that are each too short to pause would therefore keep all clients waiting. So a round has a time budget:
//
//	within budget  Commands run as they are parsed.
//	overtime       A connection whose next command reads, writes or publishes joins the backlog, and the command stays
//	               in its input. Other commands, such as PING, still run.
//
// Each round begins with the backlog, in which the databases alternate.
//
// For example, 100 clients of database A each send a command that takes 1 ms, and then one client of B sends a GET. The
// first round runs about 20 of A's commands, and sends their replies. The second begins with one of A's and with B's GET,
// and goes on with A's. So B waits for two rounds, and not for all of A's commands.

const (
	roundBudget = 20 * time.Millisecond
	// clockEvery is how many commands run between two readings of the clock. A job, which may be long, counts as that many.
	clockEvery = 8
)

// backlog is the work that rounds had no time for.
type backlog struct {
	queue     []deferred
	budget    time.Duration
	begun     time.Time // The round's commands began at this time.
	unclocked int       // So many commands have run since the clock was last read.
	overtime  bool      // The round has used up its budget.
}

// deferred is a connection in the backlog.
type deferred struct {
	c      *conn
	resume func()
	rank   int // So many connections of its database are ahead of it.
}

// charge counts so many commands against the round's budget.
func (b *backlog) charge(commands int) {
	if b.unclocked += commands; b.unclocked >= clockEvery {
		b.unclocked, b.overtime = 0, time.Since(b.begun) >= b.budget
	}
}

// runBacklog starts a round's budget and spends it on the backlog.
func (l *loop) runBacklog() {
	b := &l.backlog
	b.begun, b.unclocked, b.overtime = l.now, 0, false
	if len(b.queue) == 0 {
		return
	}
	queue := b.queue
	interleaveDatabases(queue)
	for b.queue = nil; len(queue) > 0 && !b.overtime; queue = queue[1:] {
		queue[0].resume()
		l.overlapFullRound()
	}
	b.queue = slices.Concat(queue, b.queue) // Those that have just been deferred again come last.
}

// interleaveDatabases puts the first connection of each database first, then the second of each, and so on.
func interleaveDatabases(queue []deferred) {
	ahead := map[alias]int{}
	for i, d := range queue {
		database := alias{d.c.user, d.c.dbName}
		queue[i].rank = ahead[database]
		ahead[database]++
	}
	slices.SortStableFunc(queue, func(x, y deferred) int { return cmp.Compare(x.rank, y.rank) })
}

// defersRequest reports whether a request has to wait for a later round, and is to stay in the input. One that is
// forwarded does not wait. Nor does one whose large value has already left the input, since it cannot be parsed again.
func (c *conn) defersRequest(name []byte) bool {
	if !c.l.backlog.overtime || c.far != nil || c.long.coming != nil {
		return false
	}
	cmd := c.l.s.find(name)
	return cmd != nil && (cmd.flags&(read|write) != 0 || cmd.name == "exec" || publishes(cmd)) && c.defers()
}

// defers reports whether the connection is in the backlog, and adds it if the round has no time left.
func (c *conn) defers() bool {
	if b := &c.l.backlog; b.overtime && !c.deferred {
		c.deferred = true
		b.queue = append(b.queue, deferred{c: c, resume: func() { c.deferred = false; c.goOn() }})
	}
	return c.deferred
}

// endAwayInTime is endAway within a round's budget, for a connection that has waited outside the loop for its database's
// lock. All such connections return together when the lock is released, and could overrun a round.
func (c *conn) endAwayInTime(then func()) {
	b := &c.l.backlog
	resume := func() { c.endAway(then); b.charge(1) }
	if b.overtime {
		b.queue = append(b.queue, deferred{c: c, resume: resume})
	} else {
		resume()
	}
}
