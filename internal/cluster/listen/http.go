package listen

import (
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
)

// tlsHandshakeRecord is the first byte that a client of TLS sends.
const tlsHandshakeRecord = 22

// greetHTTP distinguishes TLS from plain text by the first byte, and counts the connection. Connections of other
// servers are not counted, so that clients cannot keep them out.
func (s *Set) greetHTTP(ctx context.Context, l *Listener, raw net.Conn) (c net.Conn, err error) {
	counted := &httpConn{Conn: raw, limit: l.limit, table: &s.conns, first: make([]byte, 1)}
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	if _, err := io.ReadFull(raw, counted.first); err != nil {
		return nil, err
	}
	c = counted
	var state tls.ConnectionState
	if counted.first[0] == tlsHandshakeRecord {
		if c, err = s.greetTLS(ctx, counted); err != nil {
			return nil, err
		}
		state = c.(*tls.Conn).ConnectionState()
	} else if l.Policy.TLS {
		s.refusePlainHTTP(l, c)
		return nil, fmt.Errorf("plain text beyond loopback: %w", atoll.ErrDenied)
	}
	counted.ofServer = len(state.PeerCertificates) > 0 && pki.IsServer(state.PeerCertificates[0])
	if counted.ofServer || l.limit.admit(counted) {
		counted.id = s.conns.add(raw)
		return c, nil
	}
	if state.NegotiatedProtocol != "h2" {
		l.refuse(c)
	}
	return nil, errors.Join(atoll.ErrUnavailable, c.Close())
}

// refuse tells a client of HTTP/1 that the server has too many connections.
func (l *Listener) refuse(c net.Conn) {
	contentType, body := l.unavailable(fmt.Sprintf("the server has %d busy connections, which is all that its --max-connections and --memory allow", l.limit.max))
	answer(c, http.StatusServiceUnavailable, "Retry-After: 1\r\nContent-Type: "+contentType, body)
}

// answer replies to a request of HTTP/1 without parsing it.
func answer(c net.Conn, status int, headers, body string) {
	const (
		wait    = time.Second
		maxRead = 64 << 10
	)
	_ = c.SetDeadline(time.Now().Add(wait))
	_, err := fmt.Fprintf(c, "HTTP/1.1 %d %s\r\nConnection: close\r\n%s\r\nContent-Length: %d\r\n\r\n%s", status, http.StatusText(status), headers, len(body), body)
	if err == nil {
		_, _ = io.CopyN(io.Discard, c, maxRead) // Closing with unread data could destroy the reply.
	}
}

// ConnState is for the field of that name of the http.Server that serves the listener. It tells
// the listener which connections are idle.
func (l *Listener) ConnState(c net.Conn, state http.ConnState) {
	if counted := httpConnOf(c); counted != nil {
		l.limit.update(counted, func() { counted.busy = state != http.StateNew && state != http.StateIdle })
	}
}

// ConnContext is for the field of that name of the http.Server that serves the listener. It tells the listener which
// connections belong to authenticated users (api.Authenticated), and it calls WithPeer.
func (l *Listener) ConnContext(ctx context.Context, c net.Conn) context.Context {
	ctx = api.WithConnection(ctx, c)
	counted := httpConnOf(c)
	if counted == nil {
		return ctx
	}
	ctx = WithPeer(ctx, c)
	ctx = context.WithValue(context.WithValue(ctx, connIDKey{}, counted.id), httpConnKey{}, counted)
	return api.OnAuthenticated(ctx, sync.OnceFunc(func() {
		l.limit.update(counted, func() { counted.authenticated = true })
	}))
}

func httpConnOf(c net.Conn) *httpConn {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	counted, _ := c.(*httpConn)
	return counted
}

// limiter bounds the connections of an HTTP listener. At the limit a new connection replaces
// the one that has been idle, or busy without authenticating or progress, for longest. It is
// refused only if all are busy for users.
type limiter struct {
	max     int
	reserve int // WebSockets and mounts leave this many connections to short requests.
	log     *slog.Logger
	mu      struct {
		sync.Mutex // The mutex also guards some fields of httpConn.
		open       int
		evictable  list.List // The elements are *httpConn, the oldest first.
		warned     time.Time
	}
}

func (l *limiter) admit(c *httpConn) (admitted bool) {
	var evicted *httpConn
	l.mu.Lock()
	if oldest := l.mu.evictable.Front(); l.mu.open >= l.max && oldest != nil {
		evicted = oldest.Value.(*httpConn)
		l.remove(evicted)
	}
	admitted = l.mu.open < l.max
	if admitted {
		l.mu.open++
		c.counted = true
	}
	warn := !admitted && time.Since(l.mu.warned) > time.Minute
	if warn {
		l.mu.warned = time.Now()
	}
	l.mu.Unlock()
	if evicted != nil {
		_ = evicted.Conn.Close() // The reader notices the close.
	}
	if warn {
		l.log.Warn("connections refused; raise --max-connections or --memory, or close clients", "addr", c.LocalAddr().String(), "limit", l.max)
	}
	return admitted
}

// update changes what is known of a connection.
func (l *limiter) update(c *httpConn, change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	l.unlist(c)
	if c.counted && !(c.busy && c.authenticated) && c.waiting == 0 {
		c.listed, c.listedAt = l.mu.evictable.PushBack(c), time.Now()
	}
}

// unlist takes c off the list of evictable connections. l.mu is held.
func (l *limiter) unlist(c *httpConn) {
	if c.listed != nil {
		l.mu.evictable.Remove(c.listed)
		c.listed = nil
	}
}

// remove stops counting c. l.mu is held.
func (l *limiter) remove(c *httpConn) {
	l.unlist(c)
	if c.counted {
		l.mu.open--
		c.counted = false
	}
}

// httpConn is a connection whose first byte was read ahead, and that counts until it is closed.
type httpConn struct {
	net.Conn
	first []byte // first holds that byte until it is read.
	limit *limiter
	table *connTable
	id    ConnID

	ofServer    bool         // The peer is another server.
	requests    atomic.Int32 // This many of its requests count against Set.running.
	moved       atomic.Int64 // Those requests have sent and received this many bytes.
	limitUnsent sync.Once

	// limit.mu guards these fields.
	counted, busy, authenticated bool
	listed                       *list.Element
	waiting                      int // This many of its requests wait for Set.running.
	listedAt                     time.Time
}

// NetConn returns the connection below.
func (c *httpConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *httpConn) Read(p []byte) (int, error) {
	if len(c.first) == 0 {
		n, err := c.Conn.Read(p)
		c.noteMoved(n)
		return n, err
	}
	n := copy(p, c.first)
	c.first = c.first[n:]
	return n, nil
}

// Write implements net.Conn.
func (c *httpConn) Write(p []byte) (n int, err error) {
	if c.requests.Load() == 0 {
		return c.Conn.Write(p)
	}
	for k := 0; n < len(p) && err == nil; n += k {
		k, err = c.Conn.Write(p[n:min(len(p), n+maxWrite)])
		c.noteMoved(k)
	}
	return n, err
}

// Close implements net.Conn.
func (c *httpConn) Close() error {
	c.table.remove(c.id)
	c.limit.mu.Lock()
	c.limit.remove(c)
	c.limit.mu.Unlock()
	return c.Conn.Close()
}
