package resp

import (
	"cmp"
	"slices"
	"time"
)

// Replies leave at the end of a round, so many commands that are each too short to pause would still keep all clients
// waiting. A round therefore has a time budget. When that is used up, commands on data join a backlog, with which the next
// rounds begin. Other commands, such as PING, still run at once.

const (
	roundBudget = 20 * time.Millisecond
	// clockEvery is how many commands run between two looks at the clock, unless one of them is a job.
	clockEvery = 8
)

// backlog is the work that rounds had no time for.
type backlog struct {
	queue     []deferred
	budget    time.Duration
	begun     time.Time // The round's commands began at this time.
	unclocked int       // So many commands have run since the last look at the clock.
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

// runBacklog starts a round's budget and spends it on the backlog. Databases take turns, and the connections of each keep
// their order.
func (l *loop) runBacklog() {
	b := &l.backlog
	b.begun, b.unclocked, b.overtime = l.now, 0, false
	if len(b.queue) == 0 {
		return
	}
	queue, ahead := b.queue, map[alias]int{}
	for i, d := range queue {
		as := alias{d.c.user, d.c.dbName}
		queue[i].rank = ahead[as]
		ahead[as]++
	}
	slices.SortStableFunc(queue, func(x, y deferred) int { return cmp.Compare(x.rank, y.rank) })
	for b.queue = nil; len(queue) > 0 && !b.overtime; queue = queue[1:] {
		queue[0].resume()
		l.overlapFullRound()
	}
	b.queue = slices.Concat(queue, b.queue)
}

// defersRequest reports whether a request has to wait for a later round, and is to stay in the input. A request with a
// draft cannot be parsed again.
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

// endAwayInTime is endAway within a round's budget, for a connection that has waited for the turn of its database. All of
// those come back at once.
func (c *conn) endAwayInTime(then func()) {
	b := &c.l.backlog
	resume := func() { c.endAway(then); b.charge(1) }
	if b.overtime {
		b.queue = append(b.queue, deferred{c: c, resume: resume})
	} else {
		resume()
	}
}
