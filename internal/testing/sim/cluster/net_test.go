package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/gateway/resp/resptest"
)

// deadPeerTime is how long a connection outlasts a cut, as with TCP's keepalive.
const deadPeerTime = 26 * time.Second

var errRefused = fmt.Errorf("%w (%w)", atoll.ErrUnreachable, syscall.ECONNREFUSED)

// Dial implements host.Net. Like TCP, it repeats its first packet after 1, 3 and 7 s.
func (p *process) Dial(ctx context.Context, addr string) (net.Conn, error) {
	w := p.machine.w
	rejects := func(m *machine) bool { return m != p.machine && m.firewall > 0 && addr == m.dataAddr() }
	if p.dead || slices.ContainsFunc(w.machines, rejects) {
		time.Sleep(time.Millisecond)
		return nil, errRefused
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	for wait := time.Second; ; wait *= 2 {
		try, cancel := context.WithTimeout(ctx, wait)
		c, err := p.machine.net.Dial(try, addr)
		cancel()
		if err == nil {
			return p.own(c), nil
		}
		if ctx.Err() != nil || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, atoll.ErrInvalid) {
			return nil, err
		}
	}
}

// After a restore of the metadata, a node has no address until it registers. Such a dial takes no virtual time, so
// its retries would never end.
func TestDialWithoutAddress(t *testing.T) {
	p := &process{machine: &machine{w: &world{}, net: hosttest.NewNet(1).Node("h1")}}
	ctx, cancel := context.WithTimeout(t.Context(), atoll.RequestTimeout/2)
	defer cancel()
	if _, err := p.Dial(ctx, ""); !errors.Is(err, atoll.ErrInvalid) || ctx.Err() != nil {
		t.Errorf("the dial ended with %v, and its context with %v", err, ctx.Err())
	}
}

// Listen implements host.Net.
func (p *process) Listen(addr string) (net.Listener, error) {
	if p.dead {
		return nil, atoll.ErrClosed
	}
	l, err := p.machine.net.Listen(addr)
	if err != nil {
		return nil, err
	}
	p.listeners = append(p.listeners, l)
	return listener{l, p}, nil
}

type listener struct {
	net.Listener
	owner *process
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.owner.own(c), nil
}

// socket is a connection that ends with its process.
type socket struct {
	*hosttest.Socket
	owner *process
}

func (s *socket) Read(p []byte) (int, error) {
	n, err := s.Socket.Read(p)
	s.owner.work(n)
	return n, err
}

func (s *socket) Write(p []byte) (int, error) {
	s.owner.work(len(p))
	return s.Socket.Write(p)
}

func (p *process) own(c net.Conn) *socket {
	s := &socket{hosttest.NewSocket(c), p}
	p.sockets = append(slices.DeleteFunc(p.sockets, (*socket).Closed), s)
	if p.dead {
		_ = s.Close()
	}
	return s
}

func (s *socket) reset() { _, _ = s.SetLinger(0), s.Close() }

func (p *process) newPoller() resp.Poller { return resptest.NewPoller(p, p.machine.w.nextID) }

// cut stops what one machine sends to another until heal is called.
func (w *world) cut(sender, receiver *machine) (heal func()) {
	from, to := sender.name, receiver.name
	if from == to {
		return func() {}
	}
	w.cuts[[2]string{from, to}]++
	w.net.Cut(from, to)
	expiry := time.AfterFunc(deadPeerTime, func() { w.net.Reset(from, to) })
	return func() {
		expiry.Stop()
		w.cuts[[2]string{from, to}]--
		w.net.Heal(from, to) // This heals both directions.
		for link, n := range w.cuts {
			if n > 0 {
				w.net.Cut(link[0], link[1])
			}
		}
	}
}
