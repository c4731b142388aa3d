package resp

import (
	"io"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The values of SET, GET and GETRANGE pass in parts when they are long, so that they take little
// memory and other clients have their turns in between.

const (
	wholeBytes = 4 << 20 // values up to this size do not
	partBytes  = 1 << 20

	msgDraftLost = "TRYAGAIN the database was moved, closed or flushed while the value was sent; nothing was set"
)

// transfer is what a connection has of long values.
type transfer struct {
	going    remainder // the rest of the last reply
	holds    int64     // the memory that is claimed for it until it ends
	part     []byte    // the buffer of its parts, if that is counted in holds
	coming   *db.Draft // what was taken out of the request that is not complete
	came     *db.Draft // the same of the command that runs: it is before its third argument
	opened   bool      // the database was asked for on behalf of the request that is not complete
	prepared bool      // and to prepare for writing
	moved    time.Time // when one of them last went on
}

// remainder is a value without its final CR LF if it is a *db.Reader, and otherwise all the rest of a reply. Close may be
// called again, and during a Read.
type remainder interface {
	io.Reader
	Close()
}

// sendInParts makes r the next output. The client's further requests wait for its end.
func (c *conn) sendInParts(r remainder, holds int64) {
	c.long.going, c.long.holds, c.long.moved = r, holds, c.l.now
}

// plain reports whether commands run at once and here, and nothing but their replies is sent.
func (c *conn) plain() bool {
	return c.known && c.multi == nil && c.far == nil && c.subs.count() == 0 && c.mute == muting{} && !c.silent
}

// sendString answers with the bytes [from, to) of a string, which has them.
func (c *conn) sendString(tx *db.Tx, key []byte, from, to int64) {
	if to-from > wholeBytes && c.plain() {
		if r := tx.Reader(key, from, to); r != nil {
			c.sendInParts(r, 0)
		}
	}
	if c.long.going == nil {
		c.bulk(tx.Part(key, from, to))
		return
	}
	c.head('$', int(to-from))
}

// sendPart reads and sends more of a reply, if all before has left.
func (c *conn) sendPart() {
	if c.away || c.in || c.end() > 0 || c.mem.stop != nil || c.closed {
		return
	}
	if !c.reserve(partBytes, func(error) { c.close() }) { // the protocol cannot refuse in the middle of a reply
		return
	}
	r, p := c.long.going, c.long.part
	if p == nil {
		p = make([]byte, partBytes, partBytes+2)
	}
	if c.long.holds > 0 {
		c.long.part = p
	}
	c.away = true
	c.progress()
	c.l.wg.Go(func() {
		n, err := r.Read(p)
		if err != nil {
			r.Close()
		}
		c.l.post(func() {
			c.away, c.out = false, p[:n]
			if err == io.EOF {
				if _, isValue := r.(*db.Reader); isValue {
					c.out = append(c.out, '\r', '\n')
				}
				c.long.going, c.long.part, c.l.again = nil, nil, append(c.l.again, c)
				if c.tracker != nil { // The end of the round sends the last part together with the invalidations.
					c.join()
				}
			} else if err != nil { // which the protocol cannot say in the middle of a reply
				c.close()
			}
			if !c.in {
				c.flush()
			}
		})
	})
}

// takePart moves what has come of the value of a SET from the request to the database. Where
// that cannot be, the request stays as it is, and the command will say what is wrong.
func (c *conn) takePart() {
	p := &c.parser
	if c.long.coming != nil {
		c.progress()
	} else if p.bulk <= wholeBytes {
		return
	}
	n := min(len(p.rest)-p.pos, p.bulk) / partBytes * partBytes
	if n <= 0 || p.left == 0 || len(p.spans) != 2 || !is(p.rest[p.spans[0].from:p.spans[0].to], "set") || !c.plain() || c.stopped() {
		return
	}
	o := c.l.s.known(c.user, c.dbName)
	if o == nil || o.DB == c.l.s.empty {
		if !c.long.opened {
			c.long.opened = true
			c.await(c.dbName, true, func() {}, func(error) {})
		}
		return
	}
	if !o.writable() {
		return
	}
	if !o.DB.Prepared() && !c.long.prepared {
		c.long.prepared = true
		c.leaveFor(func() func() { _ = o.DB.Prepare(); return func() {} })
		return
	}
	tx := c.l.tryTurn(o.DB)
	if tx == nil || !tx.Admit(int64(n)) {
		return
	}
	if c.long.coming == nil {
		c.long.coming = tx.Draft()
		c.progress()
	}
	if tx.Extend(c.long.coming, p.rest[p.pos:p.pos+n]) != nil {
		return
	}
	p.rest, p.bulk = append(p.rest[:p.pos], p.rest[p.pos+n:]...), p.bulk-n
	c.join() // no more is read before this is on the disks
	c.uses(o.DB)
}

// progress notes that a transfer goes on, which keeps its database open.
func (c *conn) progress() {
	c.long.moved = c.l.now
	if o := c.l.s.known(c.user, c.dbName); o != nil {
		o.used = c.l.now
	}
}

// stalled reports whether a transfer has stood still for too long: it holds room on the disks.
func (t *transfer) stalled(now time.Time) bool {
	return (t.going != nil || t.coming != nil) && now.Sub(t.moved) > idleAfter
}

// endDraft gives up the draft of a command that has ended, unless that has used it.
func (c *conn) endDraft() {
	if d := c.long.came; d != nil {
		c.l.wg.Go(d.Close)
	}
}

// nextDraft gives the next command what was taken out of its request, if anything.
func (c *conn) nextDraft() {
	c.endDraft()
	t := &c.long
	t.came, t.coming, t.opened, t.prepared = t.coming, nil, false, false
}

// endTransfers lets go of all that a closed connection has.
func (c *conn) endTransfers() {
	for c.long.came != nil || c.long.coming != nil {
		c.nextDraft()
	}
	if r := c.long.going; r != nil {
		c.long.going = nil
		c.l.wg.Go(r.Close)
	}
}
