package resp

import (
	"runtime/debug"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The requests of a batch that are for different databases run in parallel, each database's in one turn. The loop takes a
// share and waits for the others, so its state stands still. Each part changes only its database, its connections and its
// own statistics. It stops a connection at the first request that needs more, and the loop continues from there.

// typicalRequestBytes converts input that has not been parsed into a number of commands.
const typicalRequestBytes = 32

// batchPart is the part of a batch that is for one database, and comes from one user.
type batchPart struct {
	o     *opened
	user  *userStats
	conns []*conn
	bytes int // This is the size of their input.

	parser, scout parser
	stats         userStats // The commands count here until the part has ended.
	counted       []int     // These commands have counts in stats.

	tx               *db.Tx // This is nil if the database was busy.
	mark             db.Mark
	commands, writes int

	// The part ends early at a request that leaves work for the loop.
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
	parts := l.splitBatch(batch)
	total, largest := 0, 0
	for _, p := range parts {
		total, largest = total+p.bytes, max(largest, p.bytes)
	}
	if n := min(len(parts), 1+l.threads.forBatch((total-largest)/typicalRequestBytes)); l.threads.worthwhile(n, 2) {
		l.leave()
		run := func(i int) {
			for _, p := range shareOf(parts, i, n) {
				p.run(l)
			}
		}
		for i := 1; i < n; i++ {
			l.fork(func() { run(i) })
		}
		run(0)
		l.threads.joined.Wait()
		for _, p := range parts {
			p.report(l)
		}
		for _, p := range parts {
			p.finishLast(l)
		}
		l.backlog.charge(clockEvery)
	}
	for _, p := range parts {
		p.reset()
	}
}

// splitBatch groups a batch by database. It leaves out those whose commands the loop has to watch or to schedule.
func (l *loop) splitBatch(batch []*conn) []*batchPart {
	s, parts := l.s, l.threads.parts[:0]
	if !l.threads.worthwhile(len(batch), 2) || len(l.monitors) > 0 || s.events != "" || l.backlog.overtime || len(l.backlog.queue) > 0 {
		return nil
	}
	for _, c := range batch {
		if !c.mayRunInParallel() || c.mem.share.Overrun() {
			continue
		}
		d := c.db.DB
		i := slices.IndexFunc(parts, func(p *batchPart) bool { return p.o.DB == d })
		if i < 0 {
			if s.observed(d) || l.jobs.holds(d) {
				continue
			}
			if i = len(parts); i == len(l.threads.parts) {
				l.threads.parts = append(l.threads.parts, &batchPart{stats: userStats{here: s.newTally()}})
			}
			parts = l.threads.parts[:i+1]
			parts[i].o, parts[i].user = c.db, c.stats()
		}
		if p := parts[i]; p.o == c.db && p.user == c.stats() {
			p.conns, p.bytes = append(p.conns, c), p.bytes+len(c.parser.rest)
		}
	}
	return parts
}

// run locks the database, and runs requests until the round's time is over. It may be called on any thread.
func (p *batchPart) run(l *loop) {
	p.last = p.conns[0]
	defer func() {
		if p.fault = recover(); p.fault != nil {
			l.s.log.Debug("a command failed on a parallel thread", "stack", string(debug.Stack()))
		}
	}()
	if p.tx = p.o.DB.TryEnter(); p.tx == nil { // This may rewrite a worn collection, and so panic like a command.
		return
	}
	for _, c := range p.conns {
		if p.last = c; p.tx.Cold() || !p.runRequests(c) { // The loop reads ahead for a database that waits for its disk.
			break
		}
	}
	p.mark = p.tx.Leave()
}

// runRequests runs a connection's requests as far as it can, and reports whether the part may go on.
func (p *batchPart) runRequests(c *conn) bool {
	data, b := c.parser.rest, &c.l.backlog
	c.userStats, c.fetched = &p.stats, false
	defer func() { c.userStats, c.parser.rest = p.user, append(c.parser.rest[:0], data...) }()
	p.parser.pos, p.parser.left, p.parser.limit = 0, 0, c.parser.limit
	for prefetched := 1; len(data) > 0; prefetched-- {
		if p.commands%clockEvery == clockEvery-1 && time.Since(b.begun) >= b.budget {
			return false
		}
		if prefetched == 0 {
			prefetched = c.prefetchIn(p.tx, &p.scout, data)
		}
		a, n, err := p.parser.next(data)
		if err != nil || len(a) == 0 {
			break
		}
		p.size, p.from = n, c.end()
		if !p.call(c, a) {
			break
		}
		if c.end() > c.mem.out || c.mem.wanted > 0 || c.stopped() {
			p.name = slices.Clone(a[0])
			return false
		}
		data = data[n:]
	}
	return true
}

// call is conn.run for a request that may run in parallel. It returns false for any other, and has then done nothing.
func (p *batchPart) call(c *conn, a [][]byte) bool {
	cmd := c.l.s.find(a[0])
	c.admission = admission{}
	if p.tx.Unit(); !c.runsInParallel(cmd, p.tx, a) {
		return false
	}
	c.failed, c.last = false, cmd.name
	c.uses(p.o.DB)
	c.countRequest(p.o)
	if p.commands++; cmd.demand(a) != reads {
		c.wrote = true
		p.writes++
	}
	if p.stats.here.commands[cmd.id].calls == 0 {
		p.counted = append(p.counted, cmd.id)
	}
	c.mem.begin(a[0])
	c.execute(cmd, p.tx, a)
	c.mem.request = nil
	if c.running = &p.user.here.commands[cmd.id]; c.failures != nil {
		c.failures = &c.running.failed
	}
	return true
}

// report adds a part that has ended to the round, whose replies then wait for it (Q1), and to the statistics.
func (p *batchPart) report(l *loop) {
	if p.commands == 0 {
		return
	}
	if p.fault == nil {
		l.round.note(mark{p.o.DB, p.mark})
	}
	for _, c := range p.conns {
		if c.hasUsed(p.o.DB) {
			c.join()
			c.base, c.owedFrom = 0, 0 // All of its output is from this part.
		}
	}
	p.o.used = l.now
	l.round.writes += p.writes
	l.threads.commands += int64(p.commands)
	p.user.take(&p.stats, p.counted)
}

// finishLast does for the part's last request what feed does after a panic or a large reply.
func (p *batchPart) finishLast(l *loop) {
	c := p.last
	switch {
	case p.fault != nil:
		if c.failures = nil; p.tx != nil {
			l.at, l.tx = p.o.DB, p.tx
		}
		defer c.survive()
		panic(p.fault)
	case p.name != nil:
		if c.end() <= c.mem.out && c.mem.wanted == 0 || c.claimReply(p.name, p.from) {
			c.parser.rest = slices.Delete(c.parser.rest, 0, p.size)
		}
	}
}

// reset keeps only what the next batch can reuse.
func (p *batchPart) reset() {
	clear(p.conns)
	clear(p.parser.args[:cap(p.parser.args)]) // They would keep a client's buffer.
	*p = batchPart{conns: p.conns[:0], parser: p.parser, scout: p.scout, stats: p.stats, counted: p.counted[:0]}
}
