package resp

import (
	"context"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
)

// A connection has a claim on the server's budget for its large requests, its transaction and the
// replies that its client has not taken. Input is claimed before it is read, and a reply as it grows
// (limit.go). One that does not fit is dropped and its command repeated when there is memory, or, if
// the command has changed something, counted all the same.

const (
	// uncountedBytes is how much input, and how much output, a connection may have without a claim.
	uncountedBytes = readSize
	// inputCopies is how many copies of a written byte are in memory: in the request, a record, a batch and the log.
	inputCopies = 4
	// claimAhead is how much of an announced argument is claimed at once, so that the share does
	// not fill with the beginnings of requests.
	claimAhead = 2 << 20
	// discardFor is how long the input of a refused client is read and dropped.
	discardFor = time.Minute
)

// memory is a connection's part of the memory budget.
type memory struct {
	share *budget.Share
	claim budget.Claim       // The waiting goroutine owns claim while stop is set.
	out   int                // The output may reach this length before the claim has to grow.
	stop  context.CancelFunc // stop ends the wait for memory. It is nil if there is no wait.

	request []byte // This is the name of the running request, if feed can repeat it.
	tx      *db.Tx // This is set while a command runs on data.
	streams bool   // The command's reply can be streamed.
	wanted  int    // The request was aborted, and needs memory for so much output.
	largest int    // This is the size of the largest value in the output.

	idle   int       // idle counts seconds of memory pressure in which the client made no progress.
	looked time.Time // idle was last incremented at this time.
	moved  time.Time // At this time the client last read something, or began to hold memory.

	overruns int // This counts seconds in which its unsent replies were part of an overrun.

	overrun bool  // The share was overrun when the present input was taken up.
	refusal error // refusal is the last wait's error, until its request is repeated.
	refused error // refused is the same while that request runs.
	granted bool  // The last wait succeeded, and nothing was done since.
	paused  bool  // No more commands run until the replies have left.
	discard bool  // The client was refused, and its input is dropped.
}

// begin notes the request that runs next. A failed wait counts against this one only, which may no longer need the memory.
func (m *memory) begin(name []byte) {
	if m.request = name; m.refusal != nil || m.refused != nil {
		m.refused, m.refusal = m.refusal, nil
	}
}

// need returns the claim that is needed for more bytes of further input and out bytes of output.
func (c *conn) need(more, out int) (n int64) {
	in := len(c.parser.rest) + more
	if c.multi != nil {
		in += c.multi.bytes
	}
	if in > uncountedBytes {
		n = inputCopies * int64(in)
	}
	if out > uncountedBytes {
		n += int64(out)
	}
	if c.long.going != nil {
		n += c.long.holds
	}
	return n
}

// reserveInput reports whether more requests may be read and run now.
func (c *conn) reserveInput() bool {
	m, p := &c.mem, &c.parser
	granted := m.granted
	m.granted, m.overrun = false, false
	switch {
	case m.discard:
		return true
	case c.need(0, 0) > 0:
		more := readSize
		if p.left > 0 && p.bulk > 0 {
			more = max(more, min(p.pos+p.bulk-len(p.rest), claimAhead))
		}
		if m.claim.Held() >= c.need(readSize, c.buffered()) {
			m.idle = 0
			return true
		}
		return c.reserve(c.need(more, c.buffered()), c.refuseInput)
	case !granted && m.claim.Held() == 0 && m.share.Overrun():
		m.overrun = true
	}
	return true
}

// runsInOverrun reports whether a command may run now although the share is overrun. Those that
// can produce large output wait; the rest, such as PING and CLIENT KILL, do not.
func (c *conn) runsInOverrun(name []byte) bool {
	cmd := c.l.s.find(name)
	smallOutput := cmd != nil && cmd.flags&(read|write) == 0 && cmd.name != "exec" && !publishes(cmd)
	if cmd == nil || smallOutput {
		return true
	}
	c.mem.overrun = false
	return c.reserve(1, c.refuseInput)
}

// releaseBeforeBlocking gives back what earlier requests have left, before a forwarded command
// that may wait without a deadline.
func (c *conn) releaseBeforeBlocking() {
	p := &c.parser
	p.args = nil
	if cap(p.rest) > keptRequestBytes {
		p.rest = slices.Clone(p.rest)
	}
	c.adjustClaim(false)
}

// reserve reports whether the claim has n bytes. If not, the connection stops until it has, and
// then goes on; or refused is called first.
func (c *conn) reserve(n int64, refused func(error)) bool {
	m := &c.mem
	m.idle = 0
	if m.claim.Try(n) {
		return true
	}
	ctx, cancel := context.WithCancel(context.Background())
	m.stop = cancel
	c.l.wg.Go(func() {
		defer cancel()
		err := m.claim.Wait(ctx, n)
		if !c.l.post(func() { c.waited(err, refused) }) {
			m.claim.Release()
		}
	})
	return false
}

func (c *conn) waited(err error, refused func(error)) {
	m := &c.mem
	m.stop, m.granted, m.idle = nil, err == nil, 0
	if c.closed {
		m.claim.Release()
		return
	}
	if err != nil {
		refused(err)
	}
	c.goOn()
}

// refuseInput tells the client that its request was not run, and ends the connection. What it
// still sends is dropped, since a reset would keep it from reading the reason.
func (c *conn) refuseInput(err error) {
	c.join()
	c.failures = nil
	c.fail("OOM " + err.Error())
	c.parser, c.multi, c.mem.discard = parser{limit: c.parser.limit}, nil, true
	c.endTransfers()
	time.AfterFunc(discardFor, func() { c.l.post(c.close) })
}

// claimReply makes the claim cover a reply that begins at from. It returns false if that was
// dropped instead, and the command has to be repeated. That happens only to a command that is repeatable.
func (c *conn) claimReply(name []byte, from int) bool {
	m := &c.mem
	out, refusal, complete := max(c.buffered()+uncountedBytes, m.wanted), m.refused, m.wanted == 0
	m.refused, m.wanted = nil, 0
	if m.stop != nil || c.closed {
		return true
	}
	n := c.need(0, out)
	m.idle = 0
	switch {
	case complete && m.claim.Try(n):
		m.out = c.end() + uncountedBytes
	case !c.repeatable(name), complete && c.end()-from <= uncountedBytes:
		m.claim.Set(n)
		m.paused = true
	case refusal != nil:
		c.truncate(from)
		c.out = slices.Clone(c.out)
		c.fail("OOM " + refusal.Error())
	default:
		c.truncate(from)
		c.out = slices.Clone(c.out)
		m.claim.Set(min(m.claim.Held(), c.need(0, c.buffered())))
		if c.reserve(n, func(err error) { m.refusal = err }) {
			c.l.again = append(c.l.again, c)
		}
		if t := c.tracker; t != nil {
			t.cachingNext = t.caching
		}
		return false
	}
	return true
}

// repeatWithMemory is claimReply for a request that has left the input. If that was aborted for memory, it returns there.
func (c *conn) repeatWithMemory(a [][]byte) {
	if p := &c.parser; c.mem.wanted > 0 && !c.claimReply(a[0], c.end()) {
		p.rest, p.pos, p.left = append(appendRequest(nil, a...), p.rest...), 0, 0
	}
}

// repeatable reports whether the command that has just run has ended and changed nothing.
func (c *conn) repeatable(name []byte) bool {
	cmd := c.l.s.find(name)
	return cmd != nil && cmd.flags&(read|write|now) == read && !is(name, "eval_ro") && !is(name, "evalsha_ro") && !is(name, "fcall_ro") &&
		c.plain() && (!c.away || c.l.jobs.current != nil) && !c.cut && !c.leaving && c.wait == nil && c.long.going == nil
}

// adjustClaim adjusts the claim to what the connection holds after a flush. moved says that the flush has sent
// something.
func (c *conn) adjustClaim(moved bool) {
	m, p := &c.mem, &c.parser
	if c.end() == 0 {
		m.paused, m.overruns, m.largest = false, 0, 0
		if m.discard && !c.closed { // The descriptor may have been reused.
			c.shutdownTransport()
		}
	}
	if m.stop != nil || c.closed {
		return
	}
	held, n := m.claim.Held(), c.need(0, c.buffered())
	m.out = max(c.end(), uncountedBytes)
	if held == 0 && n == 0 {
		return
	}
	if moved || held == 0 {
		m.idle, m.moved = 0, c.l.now
	}
	m.claim.Set(n)
	if n == 0 {
		p.args = nil // The arguments point into the large request.
		if p.left == 0 {
			p.spans = nil
		}
		if cap(p.rest) > uncountedBytes && m.share.Used() > m.share.Limit()/2 {
			p.rest = slices.Clone(p.rest)
		}
	} else if c.subs.count() > 0 && c.end()-c.sent > outPause && c.l.now.Sub(m.moved) > budget.StallTime && m.share.Overrun() {
		c.l.s.log.Warn("client disconnected: it does not read its messages, and memory is short", "peer", c.peer)
		c.close() // This is checked here, since keyspace events come without any request that waits.
	}
}

// releaseMemory gives back what a closed connection has.
func (c *conn) releaseMemory() {
	if c.mem.stop != nil {
		c.mem.stop() // The method waited releases the claim.
		return
	}
	c.mem.claim.Release()
}

// evictStalled disconnects clients that hold memory which others wait for, and neither send nor
// take anything. It counts its calls, so that a loop that stood still blames no client.
//
// An overrun holds up even small commands. So if it lasts as long, the client with the largest
// replies is disconnected too, although it is reading them.
func (l *loop) evictStalled(share *budget.Share) {
	const maxStallSeconds = int(budget.StallTime / time.Second)
	var largest *conn
	overrun := share.Overrun()
	for _, c := range l.conns {
		m := &c.mem
		if m.share != share || m.stop != nil || m.claim.Held() == 0 || c.away || c.in || c.deferred || l.now.Sub(m.looked) < time.Second/2 {
			continue
		}
		m.idle, m.looked = m.idle+1, l.now
		if m.idle > maxStallSeconds {
			l.s.log.Warn("client disconnected: it was stalled while others waited for its memory", "peer", c.peer)
			c.close()
		} else if !overrun || c.buffered() <= uncountedBytes {
			m.overruns = 0
		} else {
			m.overruns++
			if m.overruns > maxStallSeconds && (largest == nil || c.buffered() > largest.buffered()) {
				largest = c
			}
		}
	}
	if largest != nil && share.Overrun() {
		l.s.log.Warn("client disconnected: it read large replies too slowly while others waited for its memory", "peer", largest.peer)
		largest.close()
	}
}
