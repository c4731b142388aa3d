package listen

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
)

// These ALPN names identify the protocols between members. Gateways add their own.
const (
	ProtoWire = "atoll-wire/1" // This protocol is the data path.
	ProtoEtcd = "atoll-etcd/1" // This protocol is a tunnel to the embedded etcd's socket.
)

// HandshakeTimeout bounds a TLS handshake.
const HandshakeTimeout = 5 * time.Second

// maxMemberHandshakes is how many connections of one port may be at their handshakes.
const maxMemberHandshakes = 512

// Members accepts connections of members: TLS with certificates of the
// cluster on both sides, always.
type Members struct {
	acceptor *acceptor
	tls      *tls.Config
	etcd     atomic.Pointer[etcdTarget]
	Wire     net.Listener
	log      *slog.Logger
	mu       struct {
		sync.Mutex
		handlers map[string]func(context.Context, net.Conn) // The key is the ALPN name.
	}
}

// ForMembers accepts other servers at addr. etcdSocket is as for SetEtcd.
func ForMembers(network host.Net, addr string, id *pki.Identity, etcdSocket string, log *slog.Logger) (*Members, error) {
	l, err := network.Listen(addr)
	if err != nil {
		return nil, api.WithHint(fmt.Errorf("members: %w", err), "is another server running? The port after --listen carries traffic between servers")
	}
	m := &Members{acceptor: newAcceptor(l, log), tls: id.ServerTLS(), log: log}
	m.mu.handlers = map[string]func(context.Context, net.Conn){ProtoEtcd: m.tunnel}
	m.SetEtcd(etcdSocket)
	m.Wire = m.Listener(ProtoWire)
	m.acceptor.start(handshake{m.greet, HandshakeTimeout, maxMemberHandshakes}, m.serve)
	return m, nil
}

// etcdTarget is the socket of the embedded etcd, or none. Its tunnels last until ctx ends.
type etcdTarget struct {
	socket string
	ctx    context.Context
	cancel context.CancelFunc
}

// tunnelGrace is how long the requests in a tunnel have once etcd is about to stop. etcd itself would wait
// over 5 s for the watches there, and meanwhile expire the leases that nobody can renew.
const tunnelGrace = 250 * time.Millisecond

// SetEtcd says where the embedded etcd answers, empty for nowhere. It ends the tunnels to the previous one.
func (m *Members) SetEtcd(socket string) {
	ctx, cancel := context.WithCancel(context.Background())
	previous := m.etcd.Swap(&etcdTarget{socket, ctx, cancel})
	if previous != nil {
		time.AfterFunc(tunnelGrace, previous.cancel)
	}
}

// Addr returns the address that is listened on.
func (m *Members) Addr() string { return m.acceptor.socket.Addr().String() }

// Close stops accepting, and waits for the connections that it serves itself.
func (m *Members) Close() error { return m.acceptor.close() }

// Listener returns the connections that are made with an ALPN name. Until it is called their
// handshakes fail.
func (m *Members) Listener(alpn string) net.Listener {
	q := newChanListener(m.acceptor.socket.Addr())
	m.handle(alpn, q.put)
	return q
}

func (m *Members) handle(alpn string, serve func(context.Context, net.Conn)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	atoll.Assert(m.mu.handlers[alpn] == nil, "two gateways have the ALPN name %s", alpn)
	m.mu.handlers[alpn] = serve
}

// greet verifies that the peer is a server of the cluster.
func (m *Members) greet(ctx context.Context, c net.Conn) (net.Conn, error) {
	conf := m.tls.Clone()
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		own, err := m.tls.GetConfigForClient(hello) // The result is a copy for this connection.
		if err == nil {
			m.mu.Lock()
			defer m.mu.Unlock()
			own.NextProtos = slices.Sorted(maps.Keys(m.mu.handlers))
		}
		return own, err
	}
	t := tls.Server(host.Batch(c), conf)
	err := t.HandshakeContext(ctx)
	if err == nil && !pki.IsServer(t.ConnectionState().PeerCertificates[0]) {
		err = fmt.Errorf("its certificate is not that of a server: %w", atoll.ErrIdentity)
	}
	if err != nil {
		m.log.Warn("member refused", "peer", c.RemoteAddr(), "err", err)
	}
	return t, err
}

// serve passes a member's connection to the handler of its ALPN name.
func (m *Members) serve(ctx context.Context, c net.Conn) {
	m.mu.Lock()
	serve := m.mu.handlers[c.(*tls.Conn).ConnectionState().NegotiatedProtocol]
	m.mu.Unlock()
	if serve == nil {
		_ = c.Close()
		return
	}
	serve(ctx, c)
}

// tunnel connects a member with the embedded etcd.
func (m *Members) tunnel(ctx context.Context, c net.Conn) {
	etcd := m.etcd.Load()
	if etcd.socket == "" {
		_ = c.Close()
		return
	}
	up, err := host.TCP{}.Dial(ctx, "unix:"+etcd.socket)
	if err != nil {
		m.log.Warn("etcd does not respond to a peer", "err", err)
		_ = c.Close()
		return
	}
	stop := context.AfterFunc(etcd.ctx, func() { _ = up.Close() })
	defer stop()
	Splice(ctx, c, up)
}

// Splice copies between two connections until either ends or ctx does.
func Splice(ctx context.Context, a, b net.Conn) {
	stop := context.AfterFunc(ctx, func() { _, _ = a.Close(), b.Close() })
	defer stop()
	var wg sync.WaitGroup
	for _, p := range [][2]net.Conn{{a, b}, {b, a}} {
		wg.Go(func() {
			_, _ = io.Copy(p[0], p[1])
			_, _ = a.Close(), b.Close()
		})
	}
	wg.Wait()
}

// Queue is a net.Listener of connections that were accepted elsewhere.
type Queue struct {
	addr  net.Addr
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func newChanListener(addr net.Addr) *Queue {
	return &Queue{addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *Queue) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *Queue) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

// Addr implements net.Listener.
func (l *Queue) Addr() net.Addr { return l.addr }

func (l *Queue) put(ctx context.Context, c net.Conn) {
	select {
	case l.conns <- c:
	case <-l.done:
		_ = c.Close()
	case <-ctx.Done():
		_ = c.Close()
	}
}
