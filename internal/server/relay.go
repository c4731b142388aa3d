package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/host"
)

// A medium is served by the server that owns it. The doors of the others pass on what
// their clients want to the same door of that one, over a connection of members whose ALPN
// names the door. Who the client is has been looked at before; the owner believes members.

// openTry is how long a door waits for a medium to open here before it looks again
// whether another server has become its owner.
const openTry = time.Second

// openOrFind calls here to open a medium, unless another server owns it, or turns out to
// while here waits, or is to become it, as this one has much to do. That one is returned
// then.
func (s *Server) openOrFind(ctx context.Context, id atoll.MediumID, here func(context.Context) error) (*catalog.Process, error) {
	for placed := false; ; {
		n, err := (&backend{s: s}).ownerOf(ctx, id)
		if err != nil {
			return nil, err
		}
		if n != nil {
			return &n.proc, nil
		}
		if !placed && !s.volumes.has(id) {
			if placed = true; s.openElsewhere(ctx, id) {
				continue
			}
		}
		try, cancel := context.WithTimeout(ctx, openTry)
		err = here(try)
		cancel()
		if !errors.Is(err, atoll.ErrTimeout) || ctx.Err() != nil {
			return nil, err
		}
	}
}

// dialMember connects to a door of another server.
func (s *Server) dialMember(ctx context.Context, addr, proto string) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	raw, err := host.TCP{}.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	conf := s.home.identity.ClientTLS("")
	conf.NextProtos = []string{proto}
	conn := tls.Client(raw, conf)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close() // there is a worse error
		return nil, fmt.Errorf("greet %s: %v: %w", addr, err, atoll.ErrUnreachable)
	}
	return conn, nil
}

// relayGrace is how long an owner whose lease has ended may take to announce itself anew
// and go on.
const relayGrace = time.Second

// toOwner returns what connects to a door of a medium's owner.
func (s *Server) toOwner(p *catalog.Process, proto string) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		conn, err := s.dialOwner(ctx, p, proto)
		if err != nil {
			return nil, err // not conn, which would be no nil
		}
		return conn, nil
	}
}

// dialOwner is dialMember to a medium's owner. The connection ends soon after that one's
// lease: its host may be gone without a word.
func (s *Server) dialOwner(ctx context.Context, p *catalog.Process, proto string) (*leased, error) {
	conn, err := s.dialMember(ctx, p.Wire, proto)
	if err != nil {
		return nil, err
	}
	held, stop := context.WithCancel(context.Background())
	s.wg.Go(func() {
		s.whileAlive(held, p)
		if held.Err() == nil {
			_ = conn.NetConn().Close()
		}
	})
	return &leased{conn, stop}, nil
}

// whileAlive returns when the server that p is of has no lease any more, under p's or a
// later session, or ctx has ended.
func (s *Server) whileAlive(ctx context.Context, p *catalog.Process) {
	var late <-chan time.Time // nil while it is alive
	for {
		changed := s.cat.Changed()
		alive := false
		for _, q := range s.cat.State().Processes {
			alive = alive || q.Wire == p.Wire && q.PID == p.PID && q.Started.Equal(p.Started)
		}
		if alive {
			late = nil
		} else if late == nil {
			late = time.After(relayGrace)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		case <-late:
			return
		}
	}
}

// leased is a connection that is watched until it is closed.
type leased struct {
	*tls.Conn
	stop context.CancelFunc
}

// Close implements net.Conn.
func (l *leased) Close() error {
	l.stop()
	return l.Conn.Close()
}
