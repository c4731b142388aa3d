package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/cluster/listen"
	gateway "github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// ALPN names the S3 gateway among servers. The protocol is HTTP/1.1.
const ALPN = "atoll-s3/1"

const (
	maxHeaderBytes = 64 << 10
	idleTimeout    = 2 * time.Minute
	// stopWait is how long running requests may take once the server stops.
	stopWait = time.Second
)

// Config holds the settings of the S3 gateway.
type Config struct {
	Addr    string   // Addr is the address for clients. Empty or "none" disables it.
	Domains []string // Domains are those whose subdomains name buckets.
	Keys    *crypt.Keyring
	Healthy func() error // Healthy returns an error while clients should use another server.
}

// Frontend serves buckets over S3.
type Frontend struct {
	cfg Config

	// Start sets the following fields.
	env      *frontend.Env
	gateway  *gateway.Gateway
	addr     string
	servers  []*http.Server
	peers    *http.Transport
	stop     context.CancelFunc
	wg       sync.WaitGroup
	requests sync.RWMutex // Each request holds it for reading, so that Close can wait for all.

	keys    cache[accessKey]
	records cache[gateway.Bucket]
	places  places
	expiry  expiry
}

var _ frontend.Frontend = (*Frontend)(nil)

// New returns a gateway that does not listen yet.
func New(cfg Config) *Frontend { return &Frontend{cfg: cfg} }

// Addr returns the TCP address for clients, empty for none.
func (f *Frontend) Addr() string { return f.addr }

// Start listens for S3 clients, and serves what other servers forward.
func (f *Frontend) Start(_ context.Context, env *frontend.Env) error {
	f.env, f.peers = env, newPeerTransport()
	f.places.init()
	f.expiry.init()
	f.gateway = gateway.New(gateway.Options{
		Backend: backend{f}, Domains: f.cfg.Domains, Memory: env.Memory.Share(budget.HTTP), Log: env.Log,
		Healthy: f.cfg.Healthy, Locations: env.Locations, MinReplicaRead: env.MinReplicaRead,
		LongestLock: func() time.Duration { return env.Catalog.State().Overrides.MaxLock },
		Clock:       env.Catalog.Clock(), Note: f.note, Count: f.count, Hold: f.hold, Attempt: env.Auth.Attempt,
	})
	var public *listen.Listener
	if env.Gateway && f.cfg.Addr != "" && f.cfg.Addr != "none" {
		var err error
		if public, err = env.Listen.Public(f.cfg.Addr, listen.S3); err != nil {
			return api.WithHint(fmt.Errorf("s3: %w", err), "is another server running? --s3 HOST:PORT chooses another address, --s3 none disables S3")
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	f.stop = stop
	if public != nil {
		f.addr = public.Addr().String()
		limited := public.LimitRequests(f.gateway, isHealthCheck)
		f.serve(ctx, public, &http.Server{ConnState: public.ConnState, ConnContext: public.ConnContext}, api.ContinueWithoutBody(limited).ServeHTTP)
	}
	f.serve(ctx, peerListener{env.Listen.Peer(ALPN)}, &http.Server{ConnContext: withOrigin}, f.gateway.ServePeer)
	env.Registry.MustRegister(f.gateway.Collectors()...)
	env.Media.OnWanted(func(atoll.MediumID) { f.places.askToRelease() })
	f.wg.Go(func() { f.places.releaseUntil(ctx) })
	f.wg.Go(func() { f.expireUntil(ctx) })
	return nil
}

// isHealthCheck reports whether a request is a probe, which a busy server must answer too.
func isHealthCheck(r *http.Request) bool {
	probed := r.URL.Path == "/healthz" || strings.HasPrefix(r.URL.Path, "/minio/health/")
	return probed && r.ContentLength == 0 && r.Header.Get("Authorization") == ""
}

func (f *Frontend) serve(ctx context.Context, l net.Listener, srv *http.Server, handle http.HandlerFunc) {
	srv.ReadHeaderTimeout, srv.IdleTimeout, srv.MaxHeaderBytes = 10*time.Second, idleTimeout, maxHeaderBytes
	srv.MaxHeaderValueCount = maxHeaderBytes // Only bytes limit the headers, since each entry of metadata is one.
	srv.BaseContext = func(net.Listener) context.Context { return ctx }
	srv.ErrorLog = slog.NewLogLogger(f.env.Log.Handler(), slog.LevelWarn)
	srv.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.requests.RLock()
		defer f.requests.RUnlock()
		if ctx.Err() != nil {
			panic(http.ErrAbortHandler)
		}
		handle(w, r)
	})
	f.servers = append(f.servers, srv)
	f.wg.Go(func() { _ = srv.Serve(l) }) // It fails only once the listener is closed.
}

// Close implements frontend.Frontend.
func (f *Frontend) Close() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), stopWait)
	defer cancel()
	for _, srv := range f.servers {
		if srv.Shutdown(ctx) != nil {
			err = errors.Join(err, srv.Close())
		}
	}
	context.AfterFunc(ctx, f.stop) // This ends the requests that outlast Shutdown.
	f.requests.Lock()
	defer f.requests.Unlock()
	f.stop()
	f.wg.Wait()
	f.places.release(time.Time{})
	f.peers.CloseIdleConnections()
	return err
}

// peerListener hides TLS from package http, which would close connections with an ALPN name that it does not know.
type peerListener struct{ net.Listener }

type peerConn struct{ net.Conn }

// Accept implements net.Listener.
func (l peerListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	host.LimitUnsent(c)
	return peerConn{c}, nil
}

type originKey struct{}

// withOrigin notes which server a connection comes from, so that a bucket can follow its clients.
func withOrigin(ctx context.Context, c net.Conn) context.Context {
	state := c.(peerConn).Conn.(*tls.Conn).ConnectionState()
	return context.WithValue(ctx, originKey{}, mediaset.Origin(&state))
}
