package route

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// Remote is another server as the primary of a medium. It trusts this server to have authorized
// what it sends. Calls and connections to it fail within LeaseGrace of the end of its lease.
type Remote struct {
	*api.Client
	Process catalog.Process
	// Rec is the medium. Only Router.Open sets it.
	Rec    catalog.Medium
	router *Router
}

// Dial connects to the gateway with an ALPN name at the primary. The result is a *tls.Conn.
func (r *Remote) Dial(ctx context.Context, alpn string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, listen.HandshakeTimeout)
	defer cancel()
	r.router.leases.noteUse()
	if r.router.links.down(r.Process.Wire) {
		return nil, fmt.Errorf("the link to server %s (%s) is broken: %w", r.Process.Host, r.Process.Wire, atoll.ErrUnreachable)
	}
	raw, err := r.router.net.Dial(ctx, r.Process.Wire)
	if err != nil {
		return nil, err
	}
	return r.router.handshake(ctx, r.router.leases.bind(serverOf(&r.Process), r.Process.Wire, host.Batch(raw)), alpn)
}

// handshake begins TLS with another server. It closes the connection if that fails.
func (rt *Router) handshake(ctx context.Context, raw net.Conn, alpn string) (net.Conn, error) {
	conf := rt.identity.ClientTLS("")
	conf.NextProtos = []string{alpn}
	conn := tls.Client(raw, conf)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close() // The handshake error matters more.
		return nil, fmt.Errorf("greet %s: %v: %w", raw.RemoteAddr(), err, atoll.ErrUnreachable)
	}
	return conn, nil
}

// Servers returns all other servers, and a channel that closes when they may have changed.
// The Remotes can only dial.
func (rt *Router) Servers() ([]*Remote, <-chan struct{}) {
	changed, self := rt.cat.Changed(), rt.session().Process().Wire
	at := map[string]*Remote{} // A server that has restarted may have two records for a moment.
	for _, p := range rt.cat.State().Processes {
		old := at[p.Wire]
		newest := old == nil || p.Started.After(old.Process.Started)
		if p.Wire != "" && p.Wire != self && newest {
			at[p.Wire] = &Remote{Process: p, router: rt}
		}
	}
	return slices.Collect(maps.Values(at)), changed
}

// Dialer returns Dial for one ALPN name.
func (r *Remote) Dialer(alpn string) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) { return r.Dial(ctx, alpn) }
}

// Proxy has the primary answer an HTTP request on behalf of its caller, also one that switches
// protocols. If the primary does not answer, fail gets an ErrUnreachable and answers instead;
// whether the request was carried out is unknown then.
func (r *Remote) Proxy(w http.ResponseWriter, req *http.Request, fail func(error)) {
	r.Client.ProxyOr(w, req, fail)
}

// Client returns a client of another server's API whose connections end with its lease.
func (rt *Router) Client(p catalog.Process) (*api.Client, error) {
	id, l := serverOf(&p), rt.leases
	l.noteUse()
	l.mu.Lock()
	defer l.mu.Unlock()
	peer := l.peer(id)
	if peer.client == nil {
		c, err := rt.peers.NewClient(p.API)
		if err != nil {
			return nil, err
		}
		c.WrapConnections(func(conn net.Conn) net.Conn { return l.bind(id, p.API, conn) })
		peer.client = c
	}
	return peer.client, nil
}
