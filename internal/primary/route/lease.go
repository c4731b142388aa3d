package route

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
)

// A server that is frozen, or whose machine has vanished, neither answers nor hangs up. So every
// connection that the router makes is closed soon after the lease of the server at its other end.

// LeaseGrace is how long a server whose lease has ended may take to open another session and
// keep its connections.
const LeaseGrace = time.Second

// serverID names a run of a server, across its sessions.
type serverID struct {
	wire    string
	pid     int
	started int64
}

func serverOf(p *catalog.Process) serverID { return serverID{p.Wire, p.PID, p.Started.UnixNano()} }

// peer holds the router's client of another server and its connections to it.
type peer struct {
	client *api.Client // client is nil until it is needed.
	conns  map[*leasedConn]struct{}
	lost   time.Time // lost is when the peer lost its lease, or zero while it has one.
}

// leases closes the connections to servers that have lost their lease.
type leases struct {
	cat   *catalog.Catalog
	added chan struct{} // added wakes watch for a new peer.
	stop  chan struct{}
	wg    sync.WaitGroup
	used  atomic.Bool // A connection was wanted or has carried data since linkUse last looked.
	mu    struct {
		sync.Mutex
		peers  map[serverID]*peer
		closed bool
	}
}

func newLeases(cat *catalog.Catalog) *leases {
	l := &leases{cat: cat, added: make(chan struct{}, 1), stop: make(chan struct{})}
	l.mu.peers = map[serverID]*peer{}
	l.wg.Go(l.watch)
	return l
}

// peer finds or adds the entry of a server. l.mu is held.
func (l *leases) peer(id serverID) *peer {
	p := l.mu.peers[id]
	if p == nil {
		p = &peer{conns: map[*leasedConn]struct{}{}}
		l.mu.peers[id] = p
		select {
		case l.added <- struct{}{}:
		default:
		}
	}
	return p
}

// bind ties a connection to the lease of a server.
func (l *leases) bind(id serverID, address string, conn net.Conn) net.Conn {
	host.LimitBackoff(conn)
	c := &leasedConn{Conn: conn, leases: l, address: address}
	l.mu.Lock()
	closed := l.mu.closed
	c.peer = l.peer(id)
	c.peer.conns[c] = struct{}{}
	l.mu.Unlock()
	if closed {
		_ = c.Close() // The connection's user sees the error.
	}
	return c
}

func (l *leases) noteUse() {
	if !l.used.Load() { // Most calls thus leave the cache line shared.
		l.used.Store(true)
	}
}

func (l *leases) watch() {
	var recheck <-chan time.Time
	for {
		changed := l.cat.Changed()
		alive := map[serverID]bool{}
		for _, p := range l.cat.State().Processes {
			alive[serverOf(&p)] = true
		}
		recheck = nil
		if l.expire(alive, LeaseGrace) {
			recheck = time.After(LeaseGrace / 10)
		}
		select {
		case <-changed:
		case <-recheck:
		case <-l.added:
		case <-l.stop:
			return
		}
	}
}

// expire disconnects the peers that have not been alive for grace, and reports whether others
// are within it.
func (l *leases) expire(alive map[serverID]bool, grace time.Duration) (waiting bool) {
	var expired []*leasedConn
	l.mu.Lock()
	for id, p := range l.mu.peers {
		if alive[id] {
			p.lost = time.Time{}
			continue
		}
		if p.lost.IsZero() {
			p.lost = time.Now()
		}
		if time.Since(p.lost) < grace {
			waiting = true
			continue
		}
		delete(l.mu.peers, id)
		for c := range p.conns {
			expired = append(expired, c)
		}
	}
	l.mu.Unlock()
	for _, c := range expired {
		_ = c.Close() // The connection's user sees the error.
	}
	return waiting
}

// disconnect closes the connections to an address.
func (l *leases) disconnect(address string) {
	var conns []*leasedConn
	l.mu.Lock()
	for _, p := range l.mu.peers {
		for c := range p.conns {
			if c.address == address {
				conns = append(conns, c)
			}
		}
	}
	l.mu.Unlock()
	for _, c := range conns {
		_ = c.SetLinger(0) // Requests that are still queued must not arrive when the link is back.
		_ = c.Close()      // The connection's user sees the error.
	}
}

func (l *leases) close() {
	l.mu.Lock()
	l.mu.closed = true
	l.mu.Unlock()
	close(l.stop)
	l.wg.Wait()
	l.expire(nil, 0)
}

// leasedConn is a TCP connection that is watched until it is closed.
type leasedConn struct {
	net.Conn
	leases  *leases
	peer    *peer
	address string // address is the address that was dialled.
}

// Read implements net.Conn.
func (c *leasedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.leases.noteUse()
	}
	return n, err
}

// Write implements net.Conn.
func (c *leasedConn) Write(p []byte) (int, error) {
	c.leases.noteUse()
	return c.Conn.Write(p)
}

// Close implements net.Conn.
func (c *leasedConn) Close() error {
	c.leases.mu.Lock()
	delete(c.peer.conns, c)
	c.leases.mu.Unlock()
	return c.Conn.Close()
}

// SyscallConn implements syscall.Conn.
func (c *leasedConn) SyscallConn() (syscall.RawConn, error) {
	return c.Conn.(syscall.Conn).SyscallConn()
}

// NetConn returns the underlying connection.
func (c *leasedConn) NetConn() net.Conn { return c.Conn }

// SetLinger calls SetLinger on the underlying TCP connection.
func (c *leasedConn) SetLinger(seconds int) error {
	return c.Conn.(interface{ SetLinger(int) error }).SetLinger(seconds)
}
