package resp

import (
	"runtime/debug"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The requests of a batch that are for different databases run in parallel, each database's in one turn. The loop takes a
// share and waits for the others, so its state stands still. A turn changes only its database, its connections and its
// own statistics. It stops a connection at the first request that needs more, and the loop continues from there.

// typicalRequestBytes converts input that has not been parsed into a number of commands.
const typicalRequestBytes = 32

// turn is the part of a batch that is for one database, and comes from one user.
type turn struct {
	o     *opened
	user  *userStats
	conns []*conn
	bytes int // This is the size of their input.

	parser, scout parser
	stats         userStats // The commands count here until the turn has ended.
	counted       []int     // These commands have counts in stats.

	tx               *db.Tx // This is nil if the database was busy.
	mark             db.Mark
	commands, writes int

	// The turn ends early at a request that leaves work for the loop.
	last  *conn
	name  []byte // The request has this command, and so many bytes.
	size  int
	from  int // Its reply begins here.
	fault any // It has panicked with this value, and tx is still held.
}

// mayRunInParallel reports whether the client's short commands concern nothing but its database.
func (c *conn) mayRunInParallel() bool {
	return len(c.parser.rest) > 0 && !c.stopped() && !c.in && c.end() == 0 && c.plain() && c.hasOpen(read) &&
		c.tracker == nil && !c.monitoring && c.long.came == nil && c.long.coming == nil && c.mem.refusal == nil && !isReplay(c.user)
}

// mayRunInParallel reports whether a command uses no state of the loop.
func (cmd *command) mayRunInParallel() bool {
	return cmd.flags&(fast|blocking|streams|fieldExpiry) == fast
}

// runsInParallel reports whether a request is valid, short and admitted.
func (c *conn) runsInParallel(cmd *command, tx *db.Tx, a [][]byte) bool {
	if cmd == nil || !cmd.mayRunInParallel() || cmd.arity > 0 && len(a) != cmd.arity || len(a) < -cmd.arity {
		return false
	}
	need := cmd.demand(a)
	return c.hasOpen(cmd.flags) && !c.needsJob(cmd, tx, need, a) && c.admit(c.db.DB, tx, need, a)
}

// runInParallel runs the first requests of a batch, if enough of them are for different databases.
func (l *loop) runInParallel(batch []*conn) {
	turns := l.planTurns(batch)
	total, largest := 0, 0
	for _, t := range turns {
		total, largest = total+t.bytes, max(largest, t.bytes)
	}
	if n := min(len(turns), 1+l.threads.forBatch((total-largest)/typicalRequestBytes)); l.threads.worthwhile(n, 2) {
		l.leave()
		run := func(i int) {
			for _, t := range shareOf(turns, i, n) {
				t.run(l)
			}
		}
		for i := 1; i < n; i++ {
			l.fork(func() { run(i) })
		}
		run(0)
		l.threads.joined.Wait()
		for _, t := range turns {
			t.report(l)
		}
		for _, t := range turns {
			t.finishLast(l)
		}
		l.backlog.charge(clockEvery)
	}
	for _, t := range turns {
		t.reset()
	}
}

// planTurns groups a batch by database. It leaves out those whose commands the loop has to watch or to schedule.
func (l *loop) planTurns(batch []*conn) []*turn {
	s, turns := l.s, l.threads.turns[:0]
	if !l.threads.worthwhile(len(batch), 2) || len(l.monitors) > 0 || s.events != "" || l.backlog.overtime || len(l.backlog.queue) > 0 {
		return nil
	}
	for _, c := range batch {
		if !c.mayRunInParallel() || c.mem.share.Overrun() {
			continue
		}
		d := c.db.DB
		i := slices.IndexFunc(turns, func(t *turn) bool { return t.o.DB == d })
		if i < 0 {
			if s.observed(d) || l.jobs.holds(d) {
				continue
			}
			if i = len(turns); i == len(l.threads.turns) {
				l.threads.turns = append(l.threads.turns, &turn{stats: userStats{here: s.newTally()}})
			}
			turns = l.threads.turns[:i+1]
			turns[i].o, turns[i].user = c.db, c.stats()
		}
		if t := turns[i]; t.o == c.db && t.user == c.stats() {
			t.conns, t.bytes = append(t.conns, c), t.bytes+len(c.parser.rest)
		}
	}
	return turns
}

// run takes the database's turn, and runs requests until the round's time is over. It may be called on any thread.
func (t *turn) run(l *loop) {
	t.last = t.conns[0]
	defer func() {
		if t.fault = recover(); t.fault != nil {
			l.s.log.Debug("a command failed in a parallel turn", "stack", string(debug.Stack()))
		}
	}()
	if t.tx = t.o.DB.TryEnter(); t.tx == nil { // This may rewrite a worn collection, and so panic like a command.
		return
	}
	for _, c := range t.conns {
		if t.last = c; t.tx.Cold() || !t.runRequests(c) { // The loop reads ahead for a database that waits for its disk.
			break
		}
	}
	t.mark = t.tx.Leave()
}

// runRequests runs a connection's requests as far as it can, and reports whether the turn may go on.
func (t *turn) runRequests(c *conn) bool {
	data, b := c.parser.rest, &c.l.backlog
	c.userStats, c.fetched = &t.stats, false
	defer func() { c.userStats, c.parser.rest = t.user, append(c.parser.rest[:0], data...) }()
	t.parser.pos, t.parser.left, t.parser.limit = 0, 0, c.parser.limit
	for prefetched := 1; len(data) > 0; prefetched-- {
		if t.commands%clockEvery == clockEvery-1 && time.Since(b.begun) >= b.budget {
			return false
		}
		if prefetched == 0 {
			prefetched = c.prefetchIn(t.tx, &t.scout, data)
		}
		a, n, err := t.parser.next(data)
		if err != nil || len(a) == 0 {
			break
		}
		t.size, t.from = n, c.end()
		if !t.call(c, a) {
			break
		}
		if c.end() > c.mem.out || c.mem.wanted > 0 || c.stopped() {
			t.name = slices.Clone(a[0])
			return false
		}
		data = data[n:]
	}
	return true
}

// call is conn.run for a request that may run in parallel. It returns false for any other, and has then done nothing.
func (t *turn) call(c *conn, a [][]byte) bool {
	cmd := c.l.s.find(a[0])
	c.admission = admission{}
	if t.tx.Unit(); !c.runsInParallel(cmd, t.tx, a) {
		return false
	}
	c.failed, c.last = false, cmd.name
	c.uses(t.o.DB)
	c.countRequest(t.o)
	if t.commands++; cmd.demand(a) != reads {
		c.wrote = true
		t.writes++
	}
	if t.stats.here.commands[cmd.id].calls == 0 {
		t.counted = append(t.counted, cmd.id)
	}
	c.mem.begin(a[0])
	c.execute(cmd, t.tx, a)
	c.mem.request = nil
	if c.running = &t.user.here.commands[cmd.id]; c.failures != nil {
		c.failures = &c.running.failed
	}
	return true
}

// report adds a turn that has ended to the round, whose replies then wait for it (Q1), and to the statistics.
func (t *turn) report(l *loop) {
	if t.commands == 0 {
		return
	}
	if t.fault == nil {
		l.round.note(mark{t.o.DB, t.mark})
	}
	for _, c := range t.conns {
		if c.hasUsed(t.o.DB) {
			c.join()
			c.base, c.owedFrom = 0, 0 // All of its output is from this turn.
		}
	}
	t.o.used = l.now
	l.round.writes += t.writes
	l.threads.commands += int64(t.commands)
	t.user.take(&t.stats, t.counted)
}

// finishLast does for the turn's last request what feed does after a panic or a large reply.
func (t *turn) finishLast(l *loop) {
	c := t.last
	switch {
	case t.fault != nil:
		if c.failures = nil; t.tx != nil {
			l.at, l.tx = t.o.DB, t.tx
		}
		defer c.survive()
		panic(t.fault)
	case t.name != nil:
		if c.end() <= c.mem.out && c.mem.wanted == 0 || c.claimReply(t.name, t.from) {
			c.parser.rest = slices.Delete(c.parser.rest, 0, t.size)
		}
	}
}

// reset keeps only what the next batch can reuse.
func (t *turn) reset() {
	clear(t.conns)
	clear(t.parser.args[:cap(t.parser.args)]) // They would keep a client's buffer.
	*t = turn{conns: t.conns[:0], parser: t.parser, scout: t.scout, stats: t.stats, counted: t.counted[:0]}
}
