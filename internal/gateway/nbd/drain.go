package nbd

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// DrainTimeout is how long Drain lets a client leave a reply unacknowledged or a write half sent.
	DrainTimeout = 10 * time.Second
	// proxyLag is how long a proxy may go on acknowledging replies after it has passed one to a client that has left.
	proxyLag = 100 * time.Millisecond
)

// tcpProgress is the state of a TCP connection's two streams.
type tcpProgress struct {
	drained      bool   // The reader has consumed all that has arrived, and has asked for more.
	acked, total uint64 // The peer has acknowledged acked of the total bytes that were written.
}

// Drain returns once no request that has reached this server can still change a device, if its
// client abandoned the connection before the call. It extends N4 to clients that reconnect at another
// server, whose old connection may still look open here. It returns ErrBusy if ctx ends first.
func (s *Server) Drain(ctx context.Context, dev Device) error {
	var group errgroup.Group
	for _, c := range s.list() {
		c.mu.Lock()
		uses := c.mu.dev == dev
		c.mu.Unlock()
		if uses {
			group.Go(func() error { return c.drain(ctx, dev) })
		}
	}
	return group.Wait()
}

// drain waits until a connection is idle, has ended, or keeps acknowledging new replies, which a
// closed socket does not do.
func (c *conn) drain(ctx context.Context, dev Device) error {
	var proof liveness
	var silence clientSilence
	for backoff := retry.NewBackoff(time.Millisecond, 20*time.Millisecond); ; {
		p, isTCP := c.raw.progress()
		arriving := c.arriving.Load() // This is read before inFlight, which rises before it is cleared.
		switch {
		case c.isGone(dev):
			if c.hurry(ctx) {
				return nil
			}
		case !isTCP: // A Unix socket shows immediately that its client has left.
			return nil
		case p.drained && !arriving && c.inFlight.Load() == 0, proof.observe(p, time.Now()):
			return nil
		case silence.observe(p, arriving, c.in.moved.Load(), time.Now()) > DrainTimeout:
			c.s.o.Log.Warn("stalled client disconnected, because its export was opened at another server", "peer", c.peer)
			c.hangup()
		}
		if backoff.Wait(ctx) != nil {
			return fmt.Errorf("requests of an earlier connection still run: %w", atoll.ErrBusy)
		}
	}
}

// clientSilence measures how long a connection has waited for its client. A wait for storage does not count.
type clientSilence struct {
	since        time.Time
	acked, reads uint64
}

// observe takes a sample and returns the length of the wait. reads grows whenever bytes are received.
func (s *clientSilence) observe(p tcpProgress, arriving bool, reads uint64, now time.Time) time.Duration {
	waits := p.acked < p.total || p.drained && arriving
	if !waits || s.since.IsZero() || p.acked != s.acked || reads != s.reads {
		*s = clientSilence{now, p.acked, reads}
	}
	return now.Sub(s.since)
}

// liveness proves that a peer uses its connection: it acknowledges a new reply, and then another
// that was written at least proxyLag later.
type liveness struct {
	begun    bool
	mark     uint64    // Only bytes beyond mark count as new.
	firstAck time.Time // firstAck is zero until the first new reply is acknowledged.
	lagged   bool      // The mark was set proxyLag after firstAck.
}

// observe takes a sample and reports whether the proof is complete.
func (l *liveness) observe(p tcpProgress, now time.Time) bool {
	switch {
	case !l.begun:
		l.begun, l.mark = true, p.total
	case l.firstAck.IsZero():
		if p.acked > l.mark {
			l.firstAck = now
		}
	case !l.lagged:
		l.mark, l.lagged = p.total, now.Sub(l.firstAck) >= proxyLag
	default:
		return p.acked > l.mark
	}
	return false
}
