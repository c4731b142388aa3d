package resp

import (
	"context"
	"errors"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/mux"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Limits of replies that a client does not take.
const (
	outPause = 1 << 20   // no more requests are read
	outClose = 256 << 20 // the connection of a subscriber ends, and beyond the longest string any other
)

// flushBytes is how much output one flush sends, about.
const flushBytes = 4 << 20

// conn is a client.
type conn struct {
	l    *loop
	fd   int
	age  int32 // tells it from another with the same fd
	id   int64
	peer string
	at   string // local address
	born time.Time
	used [2]*db.DB // in this round
	// usedMore says that there were more databases than that.
	usedMore bool
	// wrote says that a command of this round may have changed one of them.
	wrote bool
	// owes are the marks for what was added to out while the connection was away.
	owes      []mark
	owedFrom  int       // where in out that begins
	admission admission // of the command that runs
	silent    bool      // its reply is not wanted

	muxed *mux.Stream // muxed replaces the socket of a session on a gateway's link (muxserve.go).

	parser parser
	older  chunks
	out    []byte
	sent   int  // of the output (output.go)
	base   int  // what of out was there before the round
	in     bool // in the round
	away   bool // somebody else works for it
	more   bool // there may be input
	half   bool // the client has closed its side
	closed bool
	cut    bool // a part of the replies is missing
	// maxReply, if not 0, is a lower limit of the replies than that of clients.
	maxReply int
	// leaving closes the connection when all replies are sent.
	leaving bool
	// takesPushes says that invalidations may be sent during this time away, which can be long.
	takesPushes bool
	// fetched says that what the requests in the buffer need was read from the disk.
	fetched bool
	// spent says that its commands have had their time in this round.
	spent bool
	// deferred says that its next command waits in the backlog.
	deferred bool
	// awaitsTurn says that it is away until its database is free.
	awaitsTurn bool
	// flushing says that the loop will send more of its output in the next round.
	flushing bool
	// batched says that it is in threads.batch.
	batched bool
	// write is the one that a thread may be making (writebehind.go).
	write pendingWrite

	proto   int
	name    string
	library struct{ name, version string } // by CLIENT SETINFO
	user    string
	known   bool    // logged in, or there is no need to
	admin   bool    // see User
	db      *opened // nil until it is needed
	dbName  string
	far     *far               // the session at the server that has the database open, if that is another
	endFar  context.CancelFunc // ends it
	relayed bool               // the client is another server, on behalf of one of its own
	link    bool               // or of all subscribers of one user (links.go)
	weights map[topic]int64    // of a link: how many they are
	retries int                // of forwarded commands, since the last reply
	failed  bool               // the last command answered with an error
	last    string             // its last command
	multi   *multi
	watched []watch
	subs    subscriptions
	tracker *tracker // nil unless it tracks keys
	wait    *wanted
	mute    muting
	long    transfer
	mem     memory
	sink    *sink // sink is set only in the conn of a command on a snapshot (streaming.go).

	from *admitted // from is nil without Options.Admit, and for a relayed client.

	versionOf atoll.MediumID     // whose version the client has selected; 0 if that is not known yet
	endSwap   context.CancelFunc // see cancelSwap

	userStats *userStats    // see stats
	running   *commandStats // of the last command that began
	failures  *int64        // counts the request that runs if it fails; nil after its first error
	rethrows  bool          // the error being sent was counted when a script's command failed

	bound  string  // bound is the database that the port or a login has named (bound.go).
	master string  // master is the database whose port the client came to (sentinel.go).
	told   *Master // told is the last address that the client has asked for, until it subscribes (switchmaster.go).

	watchedIn []string // The client has sent WATCH in these databases (colocate.go).

	origin     string // This names the server that forwards the client, if one does.
	clientAddr string // This is peer, or the address of the client that peer forwards. It never changes.

	stopLoginWatch func() bool // It is nil unless a login can end the connection.

	announcesWaits bool // see remotewait.go

	monitoring   bool // see monitor.go
	snapshotOnly bool // SYNC is to send no more than a snapshot
}

// ready is called when something happened to the socket.
func (c *conn) ready(events uint32) {
	if events&(unix.EPOLLHUP|unix.EPOLLRDHUP|unix.EPOLLERR) != 0 {
		c.cancelSwap()
	}
	if events&unix.EPOLLOUT != 0 && c.end() > c.sent && !c.in && !c.away {
		c.flush()
	}
	if events&(unix.EPOLLIN|unix.EPOLLHUP|unix.EPOLLRDHUP|unix.EPOLLERR) != 0 && !c.closed {
		c.more = true
		c.half = c.half || events&(unix.EPOLLHUP|unix.EPOLLRDHUP|unix.EPOLLERR) != 0
		if c.half && (c.wait != nil || c.waitsRemotely()) { // replies to earlier commands may still be wanted
			c.unblock()
			c.leave()
			return
		}
		c.goOn()
	}
}

// stopped reports whether the client's further requests have to wait.
func (c *conn) stopped() bool {
	return c.away || c.closed || c.leaving || c.wait != nil || c.long.going != nil || c.end()-c.sent > outPause ||
		c.mem.stop != nil || c.mem.paused || c.spent || c.deferred || c.partlyAnswered() || c.far != nil && c.far.blocking
}

// partlyAnswered reports whether more replies to forwarded commands are to be fetched.
func (c *conn) partlyAnswered() bool { return c.far != nil && c.far.answered > 0 }

// goOn uses the input that there is: one buffer for each round, so that all get
// their turn.
func (c *conn) goOn() {
	if c.more {
		c.endWrite()
	}
	if w := c.wait; w != nil && w.startsOver && !c.away {
		defer c.survive()
		if !c.defers() {
			c.giveUp(w, w.again)
		}
		return
	}
	if c.tracker != nil {
		c.keepTracking()
	}
	if c.long.going != nil {
		c.sendPart()
	} else if c.partlyAnswered() {
		c.sendFar()
	}
	if c.stopped() || !c.more && len(c.parser.rest) == 0 || !c.reserveInput() {
		return
	}
	if len(c.parser.rest) > 0 && c.parser.pos == 0 { // what was left when it stopped
		if !c.feed(nil) || c.stopped() {
			return
		}
	}
	if !c.more || c.holdInput() {
		return
	}
	n, errno := c.readTransport(c.l.buf)
	switch {
	case errno == syscall.EAGAIN:
		c.more = false
		return
	case errno == syscall.EINTR:
	case errno != 0 || n == 0:
		if c.leaving = true; !c.in && c.sent == c.end() {
			c.close()
		}
		return
	case n < len(c.l.buf):
		c.more = c.half
	}
	if n > 0 && !c.mem.discard {
		c.feed(c.l.buf[:n])
	}
	if c.more && !c.closed {
		c.l.again = append(c.l.again, c)
	}
}

// feed runs the requests in what was left and data. It returns false if no more
// input is to be read now: the connection has ended, or these requests wait.
func (c *conn) feed(data []byte) bool {
	defer c.survive()
	p := &c.parser
	own := len(p.rest) > 0
	if own {
		p.rest = append(p.rest, data...)
		data = p.rest
	}
	if !c.fetched && c.fetch(data) {
		if !own {
			p.rest = append(p.rest, data...)
		}
		return false
	}
	fetched := c.fetched
	c.fetched, c.l.jobs.busySince = false, time.Time{}
	for prefetched := 1; len(data) > 0 && !c.stopped(); prefetched-- { // The first command takes the turn.
		if prefetched == 0 {
			prefetched = c.prefetch(data)
		}
		args, n, err := p.next(data)
		if err != nil && c.far != nil && len(c.far.starts) > 0 { // the replies come first
			if err != errMore {
				p.pos, p.left = 0, 0
			}
			break
		}
		if err == errMore {
			if len(data) > maxRequest {
				c.failures = nil
				c.fail("ERR Protocol error: request is too large")
				c.leave()
			}
			break
		}
		if err != nil {
			c.failures = nil
			c.fail("ERR " + err.Error())
			c.leave()
			return false
		}
		if len(args) > 0 {
			if c.far != nil && len(c.far.starts) > 0 && !c.passes(args) {
				break // it comes after their replies
			}
			if c.defersRequest(args[0]) {
				c.fetched = fetched // Otherwise it could lose its place in the backlog to a read each time.
				break
			}
			if c.mem.overrun && !c.runsInOverrun(args[0]) {
				break
			}
			from := c.end()
			c.mem.begin(args[0])
			c.run(args)
			c.l.backlog.charge(1)
			if c.mem.request = nil; (c.end() > c.mem.out || c.mem.wanted > 0) && !c.claimReply(args[0], from) {
				break
			}
		}
		if data = data[n:]; c.tracker != nil {
			c.keepTracking()
		}
	}
	switch {
	case c.closed || c.leaving:
		p.rest = nil
	case own && p.lent:
		p.rest, p.lent = slices.Clone(data), false
	case own && len(data) == 0 && cap(p.rest) > readSize:
		p.rest = nil
	case own:
		p.rest = append(p.rest[:0], data...)
	default:
		p.rest = append(p.rest, data...)
	}
	c.takePart()
	c.sendFar()
	return !c.closed
}

// survive ends the connection, not the process, when a command met a fault of ours.
func (c *conn) survive() {
	p := recover()
	if p == nil {
		return
	}
	if _, ok := p.(atoll.AssertionError); ok {
		panic(p)
	}
	failure := c.l.spoil()
	if failure != nil && c.in { // the command has met records that read as missing
		c.retract(c.base, failure)
		c.settled()
		return
	}
	c.l.s.log.Error("internal error in a command; please report it", "cmd", c.last, "err", p, "stack", string(debug.Stack()))
	c.close()
}

// join makes the connection part of the round, so that its replies leave at the
// end.
func (c *conn) join() {
	if len(c.owes) == 0 {
		c.owedFrom = c.end()
	}
	if c.in || len(c.owes) > 0 {
		return
	}
	c.base = c.end()
	if !c.away {
		c.in = true
		c.l.round.conns = append(c.l.round.conns, c)
	}
}

// comeBack ends a time away. If replies were added meanwhile that tell of a database, the
// connection joins the round to wait for these too (Q1).
func (c *conn) comeBack() {
	if c.away = false; len(c.owes) == 0 {
		return
	}
	c.in = true
	c.l.round.conns = append(c.l.round.conns, c)
	for _, m := range c.owes {
		c.l.round.note(m)
		c.uses(m.db)
	}
	c.owes = nil
}

// sendDurable sends the replies of the round that has ended, and keeps what was added
// since. Under steady writes a subscriber always has newer messages to wait for.
func (c *conn) sendDurable() {
	c.awaitWrite()
	for !c.closed && !c.cut && c.sent < c.owedFrom {
		p := c.unsent()
		n, errno := c.writeTransport(p[:min(len(p), c.owedFrom-c.sent)])
		if errno != 0 {
			break // flush retries, and handles the error
		}
		c.sent += n
	}
	c.base = c.owedFrom
	if c.sent == c.base {
		c.dropSent()
		c.base = 0
	}
}

// hasUsed reports whether replies of this round may tell of a database.
func (c *conn) hasUsed(d *db.DB) bool { return c.used[0] == d || c.used[1] == d || c.usedMore }

// settled notes that all replies so far may leave.
func (c *conn) settled() { c.used, c.usedMore, c.wrote = [2]*db.DB{}, false, false }

// retract takes back the replies from a place on, as what they tell of may not last, and
// ends the connection. Clients repeat a command after TRYAGAIN, and take OOM for a refusal,
// so neither is said where something may have changed. When the primary is lost or cut off nothing is said,
// as by a Redis that dies.
func (c *conn) retract(from int, err error) {
	c.truncate(from)
	switch {
	case errors.Is(err, atoll.ErrFenced), errors.Is(err, atoll.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
	case c.wrote:
		c.fail("ERR it is not known whether this was done: " + err.Error())
	default:
		c.fail("TRYAGAIN the database is not available: " + err.Error())
	}
	c.leaving, c.owes = true, nil
	c.endTransfers()
	if c.unblock(); c.waitsRemotely() { // its reply would be taken for another's
		c.leaveFar()
	}
}

// uses notes a database that replies of this round may tell of.
func (c *conn) uses(d *db.DB) {
	switch {
	case c.away:
		if !slices.ContainsFunc(c.owes, func(m mark) bool { return m.db == d }) {
			c.owes = append(c.owes, mark{db: d})
		}
		c.l.owing = append(c.l.owing, c)
	case c.used[0] == nil || c.used[0] == d:
		c.used[0] = d
	case c.used[1] == nil || c.used[1] == d:
		c.used[1] = d
	default:
		c.usedMore = true
	}
}

// leave ends the connection after its replies.
func (c *conn) leave() {
	c.leaving = true
	c.join()
}

// flush sends replies, as far as the client takes them.
func (c *conn) flush() {
	if c.awaitWrite(); c.cut {
		c.close()
		return
	}
	for from := c.sent; !c.closed && c.sent < c.end(); {
		n, errno := c.writeShare(c.sent - from)
		if errno == syscall.EAGAIN {
			c.adjustClaim(c.sent > from)
			if over := c.end() - c.sent - outClose; over > 0 && c.subs.count() > 0 || over > c.parser.limit.bulk {
				c.close()
			}
			return // EPOLLOUT will come
		}
		if errno != 0 && errno != syscall.EINTR {
			c.close()
			return
		}
		if errno == 0 {
			c.sent += n
		}
	}
	paused := c.end() > outPause || c.mem.paused
	c.sent, c.older = 0, chunks{}
	if c.out = c.out[:0]; cap(c.out) > readSize {
		c.out = nil
	}
	c.adjustClaim(true)
	if c.leaving && !c.waitsRemotely() && c.long.going == nil {
		c.close()
	} else if paused || c.long.going != nil || c.partlyAnswered() || len(c.parser.rest) > 0 && c.parser.pos == 0 {
		c.l.again = append(c.l.again, c)
	}
}

// writeShare writes more output, unless the flush has sent its share. Then it acts as a full socket that has space again
// in the next round, so that a fast reader does not keep the loop.
func (c *conn) writeShare(sent int) (int, syscall.Errno) {
	if sent < flushBytes {
		return c.writeTransport(c.unsent())
	}
	if !c.flushing {
		c.flushing = c.l.post(func() {
			if c.flushing = false; !c.closed {
				c.ready(unix.EPOLLOUT)
			}
		})
	}
	return 0, syscall.EAGAIN
}

// close ends the connection at once.
func (c *conn) close() {
	if c.closed {
		return
	}
	c.closed = true
	c.awaitWrite()
	c.stopWatchingLogin()
	c.unblock()
	c.unsubscribe()
	c.endMonitor()
	c.endTracking()
	c.leaveFar()
	c.cancelSwap()
	c.endTransfers()
	c.releaseMemory()
	delete(c.l.conns, c.key())
	c.closeTransport()
	c.l.s.closed(c)
}

// leaveFor lets a goroutine work for the connection; what it returns runs in the
// loop, to reply.
func (c *conn) leaveFor(work func() func()) {
	if j := c.l.jobs.current; j != nil && j.c == c {
		j.after = func() { c.leaveFor(work) }
		return
	}
	marks := c.goAway()
	base, settles, awaitsTurn := c.base, c.takesPushes && c.used[0] != nil, c.awaitsTurn
	c.awaitsTurn = false
	c.l.wg.Go(func() {
		var then func()
		err := wait(marks)
		if err == nil && settles { // or invalidations would wait for the end of work
			c.l.post(c.settled)
		}
		if err == nil {
			then = work()
		}
		c.l.post(func() {
			if err == nil && awaitsTurn {
				c.endAwayInTime(then)
			} else if err == nil {
				c.endAway(then)
			} else if c.away, c.takesPushes = false, false; !c.closed {
				c.retract(base, err)
				c.settled()
				c.join()
			}
		})
	})
}

// goAway takes the connection out of the round, and returns the marks that its replies wait for.
func (c *conn) goAway() (marks []mark) {
	if c.in { // replies to what was before may leave
		c.l.leave()
		c.in = false
		c.l.round.conns = slices.DeleteFunc(c.l.round.conns, func(o *conn) bool { return o == c })
		marks = c.l.round.marksOf(c)
	}
	c.away = true
	return marks
}

// endAway lets then reply to a connection whose earlier replies are durable, and continues with its input.
func (c *conn) endAway(then func()) {
	if c.away, c.takesPushes = false, false; c.closed {
		return
	}
	defer c.survive()
	c.settled()
	c.comeBack()
	c.join() // first, for what follows is taken back if the round fails
	from, forwarded := c.end(), c.far != nil && len(c.far.starts) > 0
	if then(); c.silent && !forwarded {
		c.truncate(from)
	}
	if c.in && c.used[0] == nil { // the work is done and its reply stands
		c.base = c.end()
	}
	if c.tracker != nil && c.tracker.target == nil { // it may be away again before the round ends
		c.tracker.push()
	}
	c.sendFar()
	c.join()
	c.goOn()
}
