package listen

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/pki"
)

// What an HTTP client holds outlives its connection, and may be at another server. So gateways
// note which connection used it last, and every server reports its dead connections to all others.
// A report is a stream of ConnIDs, each 8 bytes in big-endian order, that ends with 0.

const (
	// headerConn carries the ConnID in a forwarded request. Only servers are believed.
	headerConn = "Atoll-Client-Connection"
	// reportTimeout bounds the sending or receiving of a report, and maxReport its bytes.
	reportTimeout = 5 * time.Second
	maxReport     = 8 << 20
)

// ConnID identifies a client's HTTP connection within the cluster. It is 0 for an unknown one.
type ConnID uint64

// DeadConns is a set of connections whose clients' machines have stopped answering. It never has 0.
type DeadConns map[ConnID]bool

type connIDKey struct{}

// ConnOf returns the connection over which the client sent the request of a context.
func ConnOf(ctx context.Context) ConnID {
	id, _ := ctx.Value(connIDKey{}).(ConnID)
	return id
}

// TrackConn returns a copy of r for which ConnOf names the client's own connection, both here and
// at a server that the copy is forwarded to.
func TrackConn(r *http.Request) *http.Request {
	id := uint64(ConnOf(r.Context()))
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 && pki.IsServer(r.TLS.PeerCertificates[0]) {
		id, _ = strconv.ParseUint(r.Header.Get(headerConn), 16, 64) // Without the header, the connection is unknown.
	}
	r = r.WithContext(context.WithValue(r.Context(), connIDKey{}, ConnID(id)))
	r.Header = r.Header.Clone()
	r.Header.Set(headerConn, strconv.FormatUint(id, 16))
	return r
}

// connTable holds the peers of the open HTTP connections.
type connTable struct {
	mu    sync.Mutex
	peers map[ConnID]netip.AddrPort
}

// add returns the id of a new connection, or 0 if it is not over TCP.
func (t *connTable) add(c net.Conn) ConnID {
	tcp, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return 0
	}
	var random [8]byte
	rand.Read(random[:])
	id, peer := ConnID(binary.BigEndian.Uint64(random[:])|1), tcp.AddrPort()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.peers == nil {
		t.peers = map[ConnID]netip.AddrPort{}
	}
	t.peers[id] = netip.AddrPortFrom(peer.Addr().Unmap().WithZone(""), peer.Port())
	return id
}

func (t *connTable) remove(id ConnID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.peers, id)
}

func (t *connTable) snapshot() map[ConnID]netip.AddrPort {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.peers)
}

// reportDead tells the watchers which of the open connections had one of the dead peers.
func (s *Set) reportDead(ctx context.Context, open map[ConnID]netip.AddrPort, peers []netip.AddrPort) {
	isDead, dead := map[netip.AddrPort]bool{}, DeadConns{}
	for _, peer := range peers {
		isDead[peer] = true
	}
	for id, peer := range open {
		if isDead[peer] {
			dead[id] = true
		}
	}
	if len(dead) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, watcher := range s.mu.watchers {
		s.wg.Go(func() { watcher(ctx, dead) })
	}
}

// PeerDialer connects to a gateway of another server.
type PeerDialer interface {
	Dial(ctx context.Context, alpn string) (net.Conn, error)
}

// WatchDeadClients calls release with the HTTP connections that this server finds dead, or another
// that watches under the same ALPN name. servers lists the others; one that is unreachable misses
// the report. Calls of release may be concurrent.
func WatchDeadClients[D PeerDialer](s *Set, alpn string, servers func() ([]D, <-chan struct{}), release func(DeadConns)) {
	s.HandlePeers(alpn, func(ctx context.Context, c net.Conn) { release(receiveReport(ctx, c)) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.watchers = append(s.mu.watchers, func(ctx context.Context, dead DeadConns) {
		others, _ := servers()
		for _, server := range others {
			s.wg.Go(func() {
				if err := sendReport(ctx, server, alpn, dead); err != nil {
					s.o.Log.Debug("dead clients not reported to a server", "err", err)
				}
			})
		}
		release(dead)
	})
}

func sendReport(ctx context.Context, to PeerDialer, alpn string, dead DeadConns) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	c, err := to.Dial(ctx, alpn)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	var report []byte
	for id := range dead {
		report = binary.BigEndian.AppendUint64(report, uint64(id))
	}
	if _, err = c.Write(binary.BigEndian.AppendUint64(report, 0)); err == nil {
		_, err = io.Copy(io.Discard, c) // Closing before the receiver does could destroy the report.
	}
	return err
}

// receiveReport returns as much of a report as arrives, and closes the connection.
func receiveReport(ctx context.Context, c net.Conn) DeadConns {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	dead, report := DeadConns{}, io.LimitReader(c, maxReport)
	for id := uint64(0); binary.Read(report, binary.BigEndian, &id) == nil && id != 0; {
		dead[ConnID(id)] = true
	}
	return dead
}
