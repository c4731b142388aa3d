package listen

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
)

const (
	// clientHandshakeTimeout bounds a client's first byte and its TLS handshake together.
	clientHandshakeTimeout = 10 * time.Second
	// maxClientHandshakes is how many clients of one address may be at that stage. They come by
	// the thousand at one moment, so it is as many as the kernel queues by default.
	maxClientHandshakes = 4096
)

// Transport says how the connections of a listener begin.
type Transport int

const (
	// Raw yields the kernel's sockets, for a protocol that starts TLS itself. The gateway has
	// to apply the policy and MaxConnections.
	Raw Transport = iota
	// TLS yields a *tls.Conn after its handshake where the policy asks for TLS, and otherwise
	// the kernel's socket. The gateway has to apply MaxConnections.
	TLS
	// HTTP yields a *tls.Conn after its handshake, and also plain connections where the
	// policy allows them. The listener applies MaxConnections, given Listener.ConnState and
	// Listener.ConnContext.
	HTTP
	// S3 is HTTP for clients that expect errors in XML.
	S3
)

// Options are what a Set needs.
type Options struct {
	Net host.Net
	// Members is the port for other servers. The caller closes it.
	Members *Members
	// TLS is the configuration for clients.
	TLS *tls.Config
	// MaxConnections limits the clients of each gateway.
	MaxConnections int
	// Memory limits the connections and the running requests of HTTP. It may be nil.
	Memory *budget.Pool
	Log    *slog.Logger
}

// Set holds the listeners of a server. Its methods may be called concurrently.
type Set struct {
	o      Options
	cancel context.CancelFunc
	wg     sync.WaitGroup
	conns  connTable

	running      chan struct{} // This has an element for each running HTTP request. It is nil without a budget.
	waiting      atomic.Int32  // This many small requests wait for running.
	waitingLarge atomic.Int32  // This many requests with large bodies do.
	strangerTime time.Duration // A request without a login or progress may keep others waiting for this long.

	mu struct {
		sync.Mutex
		public   []*Listener
		watchers []func(context.Context, DeadConns)
	}
}

// NewSet returns a set without listeners for clients. It disconnects dead peers until Close.
func NewSet(o Options) *Set {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Set{o: o, cancel: cancel, strangerTime: budget.StallTime}
	if o.Memory != nil {
		s.running = make(chan struct{}, o.Memory.MaxRequests())
	}
	if _, kernel := o.Net.(host.TCP); kernel {
		s.wg.Go(func() { s.disconnectDeadPeers(ctx) })
	}
	return s
}

// MaxConnections returns how many clients a gateway may serve concurrently.
func (s *Set) MaxConnections() int { return s.o.MaxConnections }

// Peer returns the connections that other servers make with an ALPN name. Each is a *tls.Conn
// whose peer has shown the certificate of a server of the cluster.
func (s *Set) Peer(alpn string) net.Listener { return s.o.Members.Listener(alpn) }

// HandlePeers calls serve with each connection that another server makes with an ALPN name, in a goroutine of its own.
// The context ends when the port is closed, which waits for the calls.
func (s *Set) HandlePeers(alpn string, serve func(context.Context, net.Conn)) {
	s.o.Members.handle(alpn, serve)
}

// Public listens for clients at addr, "host:port" or "unix:/path".
func (s *Set) Public(addr string, t Transport) (*Listener, error) {
	socket, err := s.o.Net.Listen(addr)
	if err != nil {
		return nil, err
	}
	return s.serve(socket, t, PolicyFor(LoginUnlessTrusted, addr)), nil
}

// Adopt is Public for a socket that the process has inherited.
func (s *Set) Adopt(socket net.Listener, t Transport) *Listener {
	return s.serve(socket, t, PolicyFor(LoginUnlessTrusted, host.AddrString(socket.Addr())))
}

func (s *Set) serve(socket net.Listener, t Transport, p Policy) *Listener {
	l := &Listener{Policy: p, set: s, transport: t, acceptor: newAcceptor(socket, s.o.Log), out: newChanListener(socket.Addr())}
	h := handshake{timeout: clientHandshakeTimeout, maxPending: maxClientHandshakes}
	switch {
	case t == HTTP || t == S3:
		l.limit = &limiter{max: s.o.MaxConnections, log: s.o.Log}
		if m := s.o.Memory; m != nil && m.MaxConnections() < l.limit.max {
			l.limit.max, l.limit.reserve = m.MaxConnections(), m.MaxConnections()/16
		}
		h.run = func(ctx context.Context, c net.Conn) (net.Conn, error) { return s.greetHTTP(ctx, l, c) }
	case t == TLS && p.TLS:
		h.run = s.greetTLS
	}
	l.acceptor.start(h, l.out.put)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.public = append(s.mu.public, l)
	return l
}

func (s *Set) greetTLS(ctx context.Context, c net.Conn) (net.Conn, error) {
	t := tls.Server(c, s.o.TLS)
	if err := t.HandshakeContext(ctx); err != nil {
		s.o.Log.Debug("TLS handshake failed", "peer", c.RemoteAddr(), "err", err)
		return nil, err
	}
	return t, nil
}

// Close closes the listeners for clients that are still open. Their connections stay.
func (s *Set) Close() (err error) {
	s.cancel()
	s.wg.Wait()
	s.mu.Lock()
	all := s.mu.public
	s.mu.Unlock()
	for _, l := range all {
		err = errors.Join(err, l.Close())
	}
	return err
}

// Listener is an address for clients. Accept fails only after Close.
type Listener struct {
	// Policy is that of the address, with the default choice of login.
	Policy Policy

	set      *Set
	acceptor *acceptor
	out      *Queue
	limit    *limiter // limit is set only for HTTP and S3.

	transport   Transport
	plainLogged atomic.Int64 // plainLogged is when plain HTTP was last logged, in seconds since 1970.
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) { return l.out.Accept() }

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return l.out.Addr() }

// Close implements net.Listener. It may be called again.
func (l *Listener) Close() error { return errors.Join(l.out.Close(), l.acceptor.close()) }
