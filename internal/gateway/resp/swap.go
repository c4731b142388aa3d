package resp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/db"
)

// SWAPDB runs at the primary of the database with the lower number. Options.Swap closes both
// databases, so their clients open them again by name, as after a move or a restore.

// ErrUnknownOutcome is in the error of an Options.Swap that may have been done.
var ErrUnknownOutcome = errors.New("it is not known whether this was done")

// forwardedSwapLimit bounds the wait for a primary's answer. That may take syncLimit for each of
// getting both databases, closing them and opening them, and some more for the catalog.
const forwardedSwapLimit = 4 * syncLimit

func swapCommands() []commandRow {
	return []commandRow{{"swapdb", 3, notMulti, 0, 0, 0, (*conn).swapdb}}
}

func (c *conn) swapdb(_ *db.Tx, a [][]byte) {
	var n [2]int64
	for i, which := range []string{"first", "second"} {
		var ok bool
		if n[i], ok = db.ParseInt(a[1+i]); !ok || n[i] < math.MinInt32 || n[i] > math.MaxInt32 {
			c.fail("ERR invalid " + which + " DB index")
			return
		}
	}
	low, high := min(n[0], n[1]), max(n[0], n[1])
	switch {
	case low < 0 || high >= databases:
		c.fail("ERR DB index is out of range")
	case low == high:
		c.ok()
	default:
		s := c.l.s
		r := &swapRequest{user: c.user, addr: c.clientAddr, low: strconv.FormatInt(low, 10), high: strconv.FormatInt(high, 10), relayed: c.relayed}
		r.wanted, c.endSwap = context.WithCancel(s.running)
		if c.half {
			c.cancelSwap()
		}
		c.leaveFor(func() func() {
			reply, err := s.swap(r)
			return func() {
				c.cancelSwap()
				c.invalidateRemote()
				c.answerSwap(reply, err)
			}
		})
	}
}

// cancelSwap ends the client's SWAPDB, if it has one that can still be stopped. A library that has
// hung up after a timeout sends the command again, and two swaps undo each other.
func (c *conn) cancelSwap() {
	if c.endSwap != nil {
		c.endSwap()
		c.endSwap = nil
	}
}

// answerSwap replies to SWAPDB. It never invites a retry of a swap that may have been done, since that would undo it.
func (c *conn) answerSwap(reply string, err error) {
	from := c.end()
	switch {
	case err == nil && reply[0] == '-':
		c.fail(reply[1:])
	case err == nil:
		c.ok()
	case errors.Is(err, ErrUnknownOutcome): // After a close without a reply, libraries would resend.
		c.fail("ERR " + oneLine(err.Error()))
		c.leave()
	case c.relayed && (errors.As(err, new(*Elsewhere)) || c.l.s.life.Err() != nil):
		c.fail(movedOn)
		c.leave()
	case errors.Is(err, atoll.ErrDenied), errors.Is(err, atoll.ErrNoSpace):
		c.err(err)
	case c.half && errors.Is(err, context.Canceled):
		c.fail("ERR the databases were not swapped: the client has closed its side of the connection")
	case isTransient(err):
		c.fail("TRYAGAIN the databases were not swapped: " + oneLine(err.Error()))
	default:
		c.fail("ERR the databases were not swapped: " + oneLine(err.Error()))
	}
	if c.silent { // leaveFor does not drop the reply if there is a session at another server.
		c.truncate(from)
	}
}

// isTransient reports whether a retry may get past an error.
func isTransient(err error) bool {
	kinds := []error{atoll.ErrBusy, atoll.ErrConflict, atoll.ErrFenced, atoll.ErrClosed, atoll.ErrUnavailable,
		atoll.ErrUnreachable, atoll.ErrTimeout, context.DeadlineExceeded, context.Canceled}
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// swap swaps two databases by their numbers, here or, unless the request was forwarded already, at
// the primary. The reply is one line without its end.
func (s *Server) swap(r *swapRequest) (reply string, err error) {
	if s.o.Swap == nil {
		return "", atoll.ErrUnsupported
	}
	if err := r.wanted.Err(); err != nil {
		return "", err
	}
	wait, err := s.swaps.add(r, time.Now())
	if err != nil {
		return "", err
	}
	defer s.swaps.remove(r)
	ctx, cancel := context.WithTimeout(r.wanted, await.Timeout)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	if retry.Sleep(ctx, wait) != nil {
		return "", ctx.Err()
	}
	err = await.Primary(ctx, false, func() (_ await.Outcome, err error) {
		reply, err = "+OK", s.o.Swap(ctx, r.user, "db"+r.low, "db"+r.high)
		if err == nil || errors.Is(err, ErrUnknownOutcome) {
			s.noteReplaced(r.user, r.addr, "db"+r.low, "swap database with number "+r.high)
		}
		var there *Elsewhere
		if r.relayed || !errors.As(err, &there) {
			return await.Done, err
		}
		life, cancel := context.WithTimeout(r.wanted, forwardedSwapLimit) // The session's end calls the swap off.
		defer cancel()
		out, outcome, err := there.runOnce(ctx, life, guest{User: r.user, DB: "db" + r.low, Proto: 2, Addr: r.addr}, words("SWAPDB", r.low, r.high))
		switch outcome {
		case await.NotSent:
			return outcome, fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
		case await.Unknown:
			return outcome, fmt.Errorf("%w: no answer from the primary: %v", ErrUnknownOutcome, err)
		}
		reply = string(bytes.TrimSpace(out))
		return outcome, nil
	})
	return reply, err
}
