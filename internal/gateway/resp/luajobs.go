package resp

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// A request that runs Lua, or may take long (longcommands.go), is a job: it runs in a coroutine of the loop, so that it can pause. A paused job keeps the
// locks (turns) of its databases, and its connection is suspended (away). The loop serves other clients, and gives one
// job a slice of time in each round. A job and the loop never run concurrently.

const (
	firstSlice = 10 * time.Millisecond // Most scripts end within the first slice.
	laterSlice = time.Millisecond
	jobTick    = 2 * time.Millisecond // A script checks the time at this interval.

	maxPausedScripts = 64 // This limit is per user.
	// maxStretch is how many times its time limit a script may take with its pauses. By default that
	// is less than syncLimit, after which those who wait for its database give up.
	maxStretch = 4

	messageBytes = 96 // A waiting message takes this much besides its strings.
)

// jobs is the event loop's state for jobs.
type jobs struct {
	current  *job
	paused   []*job // The jobs are in the order of their next slices.
	lastUser string // This user had the last slice.
	idle     *coroutine
	spare    *job // This job has ended without a pause, and the next reuses it.
	draining bool // If set, scripts are stopped and commands finished instead of paused.
	pauses   int  // This counts the pauses of all jobs.

	firstSlice, laterSlice time.Duration
	busySince              time.Time // The commands of the present input first yielded at this time.

	tick  atomic.Bool // tick is set when timer fires.
	timer *time.Timer
}

type job struct {
	c            *conn
	coroutine    *coroutine
	script       *scriptRun // This is the running script. It has no client if the job has paused outside of scripts.
	slice        time.Duration
	sliceEnd     time.Time // The slice begins at the first look at the clock, so short jobs never read it.
	tx           *db.Tx    // This and request are swapped with those of conn.mem, as out is with conn.out.
	request      []byte
	after        func()    // This runs in the loop when the job's reply has been added.
	out          []byte    // out holds the job's reply, or the connection's other replies while the job runs.
	older        chunks    // These chunks come before out.
	messages     []message // Messages wait for the job's end, since it may be rolled back.
	messageBytes int       // This is the size of the messages that scripts have published.
	sources      [2]*db.DB // The messages may reveal changes in these databases.

	// These fields are used once the job has paused.
	turns    []heldTurn // The first element is loop.at.
	selected *opened
	marks    []mark // After the job has ended, its reply waits for these marks.
	done     chan struct{}

	offloaded func()        // The job has paused for this work.
	working   chan struct{} // This is closed when the work is done, and is nil if there is none.
}

// message is a PUBLISH or SPUBLISH.
type message struct {
	sharded bool
	channel string
	text    []byte
}

// coroutine runs one body after another, and so keeps the stack that commands need.
type coroutine struct {
	body   func() // body is set to nil when it has returned.
	resume func() (struct{}, bool)
	yield  func(struct{}) bool
	stop   func()
	out    []byte // The next job reuses this buffer.
}

func newCoroutine() *coroutine {
	co := &coroutine{}
	co.resume, co.stop = iter.Pull(func(yield func(struct{}) bool) {
		for co.yield = yield; co.body != nil; yield(struct{}{}) {
			co.body()
			co.body = nil
		}
	})
	return co
}

// runsLua reports whether a command is one of EVAL, FCALL and FUNCTION.
func runsLua(cmd *command) bool {
	return strings.HasPrefix(cmd.name, "eval") || strings.HasPrefix(cmd.name, "fcall") || cmd.name == "function"
}

// startTick makes the running script look at the time again soon. The timer is not stopped when a
// script ends, so short scripts rarely touch it.
func (js *jobs) startTick() {
	js.tick.Store(false)
	if js.timer == nil {
		js.timer = time.AfterFunc(jobTick, func() { js.tick.Store(true) })
	} else {
		js.timer.Reset(jobTick)
	}
}

func (js *jobs) sliceOver() bool {
	j, now := js.current, time.Now()
	if j != nil && j.sliceEnd.IsZero() {
		j.sliceEnd = now.Add(j.slice)
	}
	return j != nil && !now.Before(j.sliceEnd)
}

// pause returns to the loop from the current job, until its next slice.
func (js *jobs) pause() {
	j := js.current
	if j.script == nil || j.script.client == nil { // Another job may reuse the state of a script that has ended.
		j.script = &scriptRun{}
	}
	js.pauses++
	j.coroutine.yield(struct{}{})
}

// pausedScripts returns how many scripts of a user are paused.
func (js *jobs) pausedScripts(user string) (n int) {
	for _, j := range js.paused {
		if j.c.user == user && j.script.client != nil {
			n++
		}
	}
	return n
}

// takeNext removes the job that gets the next slice: one that is to stop, so that its memory is
// freed; or else the one that has waited longest, of another user than the last if possible.
func (js *jobs) takeNext() *job {
	i := slices.IndexFunc(js.paused, func(j *job) bool { return j.runnable() && j.script.stop != nil })
	if i < 0 {
		i = slices.IndexFunc(js.paused, func(j *job) bool { return j.runnable() && j.c.user != js.lastUser })
	}
	if i < 0 {
		i = slices.IndexFunc(js.paused, (*job).runnable)
	}
	j := js.paused[i]
	js.paused, js.lastUser = slices.Delete(js.paused, i, i+1), j.c.user
	return j
}

// holds reports whether a paused job holds the lock of a database.
func (js *jobs) holds(d *db.DB) bool {
	for _, j := range js.paused {
		if slices.ContainsFunc(j.turns, func(h heldTurn) bool { return h.db == d && h.tx != nil }) {
			return true
		}
	}
	return false
}

// lookAgain wakes the loop soon, to serve the blocked clients of a database that was busy.
func (l *loop) lookAgain(on *waiting) {
	if !on.retries {
		on.retries = true
		time.AfterFunc(5*time.Millisecond, func() { l.post(func() { on.retries = false }) })
	}
}

// release lets go of a database. That may close it, which waits for a paused job that holds its lock.
func (l *loop) release(o *opened) {
	if len(l.jobs.paused) > 0 {
		l.wg.Go(o.leave)
	} else {
		o.leave()
	}
}

// runJob runs body with the locks that the loop holds, and afterwards calls then, which may be nil. If body pauses,
// runJob returns early with the connection away.
func (c *conn) runJob(body, then func()) {
	l := c.l
	if l.jobs.current != nil { // This is a script inside a transaction.
		body()
		return
	}
	co := l.jobs.idle
	l.jobs.idle = nil
	if co == nil {
		co = newCoroutine()
	}
	co.body = body
	j := l.jobs.spare
	if l.jobs.spare = nil; j == nil {
		j = new(job)
	}
	*j = job{c: c, coroutine: co, out: co.out, sources: c.used, request: c.mem.request}
	// The locks may outlast this round, whose other replies have to wait for what came before.
	for _, h := range l.beside {
		l.round.note(mark{h.db, h.tx.Mark()})
	}
	if l.at != nil {
		l.round.note(mark{l.at, l.tx.Mark()})
	}
	ended := j.runSlice(l.jobs.firstSlice)
	if l.backlog.charge(clockEvery); ended {
		j.answer(then)
		*j, l.jobs.spare = job{}, j
		return
	}
	j.done = make(chan struct{})
	c.keepRequest()
	j.setAside()
	wrote := c.wrote
	c.leaveFor(func() func() {
		<-j.done
		return func() {
			for _, m := range j.marks {
				l.round.note(m)
				c.uses(m.db)
			}
			c.wrote = c.wrote || wrote
			j.answer(then)
		}
	})
}

// runSlice runs the job until it pauses, or until it ends, which it reports.
func (j *job) runSlice(length time.Duration) (ended bool) {
	l, js := j.c.l, &j.c.l.jobs
	js.current, j.slice, j.sliceEnd = j, length, time.Time{}
	j.swapOutput()
	l.schedule(js)
	func() {
		defer func() { js.current = nil; j.swapOutput(); l.schedule(nil) }() // This also runs after a panic.
		j.coroutine.resume()
	}()
	if j.coroutine.body != nil {
		return false
	}
	j.coroutine.out = nil
	if js.idle == nil {
		js.idle = j.coroutine
	} else {
		j.coroutine.stop()
	}
	j.deliver()
	return true
}

func (j *job) swapOutput() {
	c := j.c
	c.out, c.older, j.out, j.older = j.out, j.older, c.out, c.older
	c.mem.tx, c.mem.request, j.tx, j.request = j.tx, j.request, c.mem.tx, c.mem.request
}

// deliver publishes the messages of a job that has ended.
func (j *job) deliver() {
	l := j.c.l
	l.sources = j.sources
	for _, m := range j.messages {
		l.s.hub(j.c.user).publish(m)
	}
	l.sources = [2]*db.DB{}
}

// answer adds the reply of a job that has ended to those of its connection.
func (j *job) answer(then func()) {
	c := j.c
	if c.putOutput(j.older.list...); len(j.out) > readSize {
		c.nextChunk(j.out)
	} else {
		c.out = append(c.out, j.out...)
		if cap(j.out) <= readSize && c.l.jobs.idle != nil {
			c.l.jobs.idle.out = j.out[:0]
		}
	}
	if j.after != nil {
		j.after()
	}
	if then != nil {
		then()
	}
}

// setAside moves the database locks from the loop to a job that has paused.
func (j *job) setAside() {
	l := j.c.l
	j.turns, j.selected = append([]heldTurn{{l.at, l.tx}}, l.beside...), j.c.db
	l.at, l.tx, l.beside = nil, nil, nil
	for i, h := range j.turns {
		if h.db == l.s.empty { // The empty database is shared with other clients, and never changes.
			h.tx.Leave()
			j.turns[i].tx = nil
		}
	}
	l.jobs.paused = append(l.jobs.paused, j)
	j.startOffloaded()
}

// resumeJob gives a slice to a paused job.
func (l *loop) resumeJob() {
	if !l.jobs.anyRunnable() {
		return
	}
	l.leave()
	j := l.jobs.takeNext()
	for i, h := range j.turns {
		if h.db == l.s.empty {
			j.turns[i].tx = h.db.Enter()
		}
	}
	l.at, l.tx, l.beside = j.turns[0].db, j.turns[0].tx, j.turns[1:]
	if j.c.db = j.selected; j.selected != nil {
		j.selected.used = l.now
	}

	paused := false
	defer func() {
		if !paused {
			close(j.done)
		}
	}()
	defer j.c.survive()
	begun, stats := time.Now(), j.c.running
	paused = !j.runSlice(l.jobs.laterSlice)
	stats.time += time.Since(begun)
	if paused {
		j.setAside()
		j.c.reselect()
		return
	}
	j.c.reselect()
	if j.c.closed || j.c.db == nil && j.c.long.going != nil { // Nothing would end a stream with the user's access (Q9).
		j.c.close()
		j.c.endTransfers()
	}
	if l.at != nil && l.blocked[l.at] != nil {
		l.serve(l.at)
	}
	for _, h := range append(l.beside, heldTurn{l.at, l.tx}) {
		if h.db != nil {
			j.marks = append(j.marks, mark{h.db, h.tx.Mark()})
		}
	}
	l.leave()
}

// reselect corrects conn.db after a slice, since the server may have released or replaced that entry during a pause.
func (c *conn) reselect() {
	o := c.l.s.known(c.user, c.dbName)
	if o != nil && (c.db == nil || c.db.DB != o.DB) {
		o = nil
	}
	c.db = o
}

// stopJobs ends the paused jobs, and from now on none pauses.
func (l *loop) stopJobs() {
	for l.jobs.draining = true; len(l.jobs.paused) > 0; {
		if j := l.jobs.paused[0]; !j.runnable() {
			<-j.working
			j.working = nil
		}
		l.resumeJob()
	}
}

// endJobs is stopJobs for a loop that ends.
func (l *loop) endJobs() {
	l.stopJobs()
	if l.jobs.idle != nil {
		l.jobs.idle.stop()
	}
	if l.jobs.timer != nil {
		l.jobs.timer.Stop()
	}
}

// isKill reports whether a request is SCRIPT KILL or FUNCTION KILL.
func isKill(cmd *command, a [][]byte) bool {
	mayBeKill := len(a) == 2 && (cmd.name == "script" || cmd.name == "function")
	return mayBeKill && is(a[1], "kill")
}

const msgNotBusy = "NOTBUSY No scripts in execution right now."

// kill stops a script that the client may stop: that of the selected database if there is one. It needs no lock, and
// asks the database's primary if that is another server.
func (c *conn) kill(cmd *command, a [][]byte) {
	paused := slices.DeleteFunc(slices.Clone(c.l.jobs.paused), func(j *job) bool { return j.script.client == nil })
	at := slices.IndexFunc(paused, func(j *job) bool { return j.c.user == c.user && j.c.dbName == c.dbName })
	if at < 0 {
		if c.far != nil {
			c.forward(cmd, a)
			return
		}
		if !c.use(read, func() { c.kill(cmd, a) }, a) { // The database may turn out to have a remote primary.
			return
		}
		at = slices.IndexFunc(paused, func(j *job) bool { return j.c.user == c.user || c.admin })
	}
	if at < 0 {
		c.fail(msgNotBusy)
		return
	}
	switch found := paused[at]; {
	case found.script.function && cmd.name == "script":
		c.fail("BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.")
	case !found.script.function && cmd.name == "function":
		c.fail("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.")
	default:
		//lint:ignore ST1005 as Redis says it
		found.script.stop = fmt.Errorf("Script killed by user with %s KILL; nothing of it was done", strings.ToUpper(cmd.name))
		c.ok()
	}
}
