package resp

import (
	"errors"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The database limits the memory of a command's changes and of what it gathers (db.ErrMemory), and the same limit holds
// for its reply. A command can be aborted for that if it only reads, or if it runs in db.Tx.Whole.

// errAwaitMemory aborts a command that is repeated when its reply has memory.
var errAwaitMemory = errors.New("the reply has to wait for memory")

// attemptBytes is the limit of a blocked client's attempt, which cannot pause. Beyond it the command starts over.
const attemptBytes = 1 << 20

// maxRewrites is how many values a transaction may store again without a limit.
const maxRewrites = 128

// limitFlags marks the write commands whose changes or replies can be far larger than their requests, apart from those
// that are unsized. It also marks the reads that gather nothing and use no state of the loop, and so can be streamed.
func limitFlags(name string) (f flags) {
	const (
		many = " lpop rpop lmpop blmpop lrem spop zpopmin zpopmax zmpop bzmpop zremrangebyrank zremrangebyscore" +
			" zremrangebylex hgetdel hgetex xreadgroup xclaim xautoclaim xgroup restore bitfield "
		one = " lpop rpop blpop brpop lmove blmove rpoplpush brpoplpush spop zpopmin zpopmax bzpopmin bzpopmax getdel getex getset" +
			" setbit setrange pfadd ltrim xtrim "
		again = " expire pexpire expireat pexpireat persist rename renamenx append "
		walks = " keys mget hgetall hkeys hvals hmget smembers lrange zrange zrevrange zrangebyscore zrevrangebyscore zrangebylex" +
			" zrevrangebylex xrange xrevrange xread xpending xinfo "
	)
	if name = " " + name + " "; strings.Contains(many, name) {
		f |= unbounded
	}
	if strings.Contains(one, name) {
		f |= yields
	}
	if strings.Contains(again, name) {
		f |= rewrites
	}
	if strings.Contains(walks, name) {
		f |= streams
	}
	return f
}

// needsRollback reports whether a request has to run in db.Tx.Whole. A pop without a count takes one element.
func (cmd *command) needsRollback(need demand, a [][]byte) bool {
	return need == growsUnsized || cmd.flags&unbounded != 0 && len(a) > 2
}

// needsRollback is the same within a transaction, where single values add up.
func (q queued) needsRollback(need demand) bool {
	setsAndGets := q.cmd.name == "set" && slices.ContainsFunc(q.a[3:], func(p []byte) bool { return is(p, "get") })
	return need == scripted || q.cmd.flags&yields != 0 || setsAndGets || q.cmd.needsRollback(need, q.a)
}

// runLimited runs a command. One that only reads is answered with an error if it is aborted.
func (c *conn) runLimited(cmd *command, tx *db.Tx, a [][]byte) {
	if cmd.flags&onData == 0 || tx == nil {
		cmd.run(c, tx, a)
		return
	}
	c.mem.tx, c.mem.streams = tx, cmd.flags&streams != 0
	defer func() { c.mem.tx = nil }()
	if cmd.demand(a) != reads {
		cmd.run(c, tx, a)
		return
	}
	from := c.end()
	if err := tx.Reading(func() { cmd.run(c, tx, a) }); err != nil {
		if c.truncate(from); errors.Is(err, errStream) {
			c.streamReply(cmd, tx, a)
		} else if !errors.Is(err, errAwaitMemory) {
			c.err(err)
		}
	}
}

// limitRetry returns try with the limits of its command, for the attempts after a wait.
func (c *conn) limitRetry(a [][]byte, try func(*db.Tx) bool) func(*db.Tx) bool {
	cmd := c.l.s.find(a[0])
	need := cmd.demand(a)
	if need != reads && !cmd.needsRollback(need, a) {
		return try
	}
	return func(tx *db.Tx) (answered bool) {
		c.mem.tx, c.mem.streams = tx, false
		tx.LowerLimit(attemptBytes)
		defer func() { c.mem.tx = nil; tx.LowerLimit(0) }()
		from := c.end()
		var err error
		if need == reads {
			err = tx.Reading(func() { answered = try(tx) })
		} else {
			err = tx.Whole(func() error { answered = try(tx); return nil })
		}
		if err == nil {
			return answered
		}
		c.truncate(from)
		if errors.Is(err, db.ErrMemory) {
			c.startOver()
			return false
		}
		c.err(err)
		return true
	}
}

// claimChunks claims memory for a value of the reply and for the rest of its last chunk. If there is none, it aborts the
// command where it can, and otherwise counts the memory all the same.
func (c *conn) claimChunks(value int) {
	m := &c.mem
	m.largest = max(m.largest, value)
	size, abortable := c.buffered()+value+chunkBytes, m.tx != nil && m.tx.Abortable()
	streamed := abortable && m.streams && size-m.largest > min(streamBytes, m.tx.MaxBytes()) && c.plain() && !c.closed
	if abortable && !streamed && size-m.largest > m.tx.SpareBytes() {
		m.tx.Abort(db.ErrMemory)
	}
	if m.stop == nil && !c.closed {
		c.claimOutput(size, abortable)
	}
	if streamed { // The stream keeps the claim.
		m.tx.Abort(errStream)
	}
}

// claimOutput is the part of claimChunks that raises the claim to an output of some size.
func (c *conn) claimOutput(size int, abortable bool) {
	m := &c.mem
	if m.claim.Held() == 0 {
		m.idle, m.moved = 0, c.l.now
	}
	need := c.need(0, size)
	switch {
	case m.claim.Try(need):
		return
	case !abortable:
	case m.request != nil && c.repeatable(m.request):
		m.wanted = max(size, 2*size-m.largest) // The reply's size is unknown, and doubling keeps the repetitions few.
		m.tx.Abort(errAwaitMemory)
	case m.share.Used()-int64(m.largest) > int64(m.tx.MaxBytes())+2*m.share.Ceiling():
		m.tx.Abort(db.ErrMemory)
	}
	m.claim.Set(need)
}
