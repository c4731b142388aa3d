package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// This file opens stripes. The client dials them and chooses among them, for its requests and for their answers.

// stripeRetry is how long a connection goes on with the stripes that it has after a failed dial.
const stripeRetry = 10 * time.Second

var errNoStripeMemory = fmt.Errorf("no memory for another stripe: %w", atoll.ErrBusy)

// stripeChoice is a client's knowledge of its connection's stripes.
type stripeChoice struct {
	agreed  atomic.Int32  // Both ends allow this many.
	ready   atomic.Int32  // The server has welcomed this many.
	dialing atomic.Bool   // A goroutine dials the others.
	turn    atomic.Uint32 // It counts the stripes that were chosen.

	sent, received meter
}

// chooseStripes returns the stripes for a method's payload, or none if it is small or the connection is slow. It never
// waits for a dial.
func (c *conn) chooseStripes(m method, bytes int) (mask stripeMask) {
	count := 1
	if m == mAppend {
		bytes -= atoll.BlockSize
		count = (bytes + c.stripes.pieceBytes - 1) / c.stripes.pieceBytes
	}
	direction := &c.choice.received
	if m.carries(false) {
		direction = &c.choice.sent
	}
	if bytes < c.link.o.stripeBytes || c.choice.agreed.Load() == 0 || !direction.reaches(c.link.o.stripeRate) {
		return 0
	}
	ready := c.choice.ready.Load()
	if ready < c.choice.agreed.Load() && c.choice.dialing.CompareAndSwap(false, true) {
		c.stripes.spawn(c.dialStripes)
	}
	for range min(count, int(ready)) {
		mask |= 1 << (c.choice.turn.Add(1) % uint32(ready))
	}
	return mask
}

// dialStripes dials the missing stripes, one after another.
func (c *conn) dialStripes() {
	defer c.choice.dialing.Store(false)
	for c.choice.ready.Load() < c.choice.agreed.Load() {
		if err := c.dialStripe(int(c.choice.ready.Load())); err != nil {
			c.link.o.log.Debug("stripe not made", "err", err)
			select {
			case <-c.stripes.ctx.Done():
			case <-time.After(stripeRetry):
			}
			return
		}
		c.choice.ready.Add(1)
	}
}

func (c *conn) dialStripe(index int) (err error) {
	o := &c.link.o
	if !o.striping.take(stripeMemory) {
		return errNoStripeMemory
	}
	defer func() {
		if err != nil {
			o.striping.release(stripeMemory)
		}
	}()
	o.metrics.dialed()
	ctx, cancel := context.WithTimeout(c.stripes.ctx, dialTimeout+helloTimeout)
	defer cancel()
	raw, err := o.net.Dial(ctx, o.addr)
	if err != nil {
		return err
	}
	keep := context.AfterFunc(ctx, func() { raw.Close() })
	stream := raw
	if o.tls != nil {
		stream = tls.Client(host.Batch(raw), o.tls)
	}
	w, err := c.greet(stream, newFrameReader(stream), index+1)
	if !keep() || err != nil || w.stripes <= index {
		raw.Close()
		return fmt.Errorf("stripe %d to %s: %w", index, o.addr, errors.Join(atoll.ErrUnreachable, err))
	}
	closed := o.metrics.opened(false)
	added := c.stripes.add(index, raw, stream, func(err error) {
		closed(false)
		o.striping.release(stripeMemory)
		// A server that stops closes its stripes in order, and its last answers may still be on their way.
		// A connection that has ended has a cause of its own.
		if !errors.Is(err, io.EOF) && c.stripes.ctx.Err() == nil {
			c.kill(c.unreachable(err))
		}
	})
	if !added {
		closed(false)
		raw.Close()
		return net.ErrClosed
	}
	return nil
}

// noteName lets stripes find a session by the name that its client has chosen, if any.
func (s *Server) noteName(c *session, name atoll.UUID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !name.IsZero() {
		c.name, s.mu.named[name] = name, c
	}
}

func (s *Server) forgetName(c *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.named, c.name)
}

// join gives a new connection to the session that it names, as a stripe. Stripes have a limit of their own, so that
// they keep out no other client.
func (s *Server) join(m *hello, raw, stream net.Conn) error {
	s.mu.Lock()
	owner := s.mu.named[m.name]
	s.mu.Unlock()
	if owner == nil || m.stripe > s.o.Stripes {
		return fmt.Errorf("stripe %d of connection %v: %w", m.stripe-1, m.name, atoll.ErrNotExist)
	}
	if s.stripes.Add(1) > int64(s.o.Conns) {
		s.stripes.Add(-1)
		return fmt.Errorf("%d stripes are open: %w", s.o.Conns, atoll.ErrBusy)
	}
	if !s.striping.take(stripeMemory) {
		s.stripes.Add(-1)
		return errNoStripeMemory
	}
	closed := s.o.Metrics.opened(true)
	ended := func(error) {
		s.striping.release(stripeMemory)
		s.stripes.Add(-1)
		closed(false)
	}
	if !owner.stripes.add(m.stripe-1, raw, stream, ended) {
		ended(nil)
		return fmt.Errorf("connection %v: %w", m.name, atoll.ErrClosed)
	}
	return nil
}
