package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/dbtransfer"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// ALPN names the Redis gateway among servers.
const ALPN = "atoll-redis/1"

// Config holds the settings of the Redis gateway.
type Config struct {
	Addr     string // Addr is the address for clients. Empty or "none" disables it.
	Optional bool   // Optional lets the server start without the port if Addr is in use.
	// Login makes clients log in on loopback too.
	Login bool
	// Host is how Sentinel clients reach this server.
	Host string
	// Ports are for databases. Without any, the server is no Sentinel.
	Ports PortRange
	// SentinelPort, unless it is 0, is a further port on the host of Addr, at which the server calls itself a Sentinel.
	SentinelPort int
	// Threads and NewPoller are as in resp.Options. If neither is set, the threads follow GOMAXPROCS.
	Threads   resp.Threads
	NewPoller func() resp.Poller
}

// Frontend serves databases over Redis's protocol.
type Frontend struct {
	cfg Config

	// Start sets the following fields.
	env       *frontend.Env
	gateway   *resp.Server
	copies    copyGateway
	redisAddr string
	transfers transfers

	stopSentinel func() // stopSentinel is nil if the server is no Sentinel.
}

var _ frontend.Frontend = (*Frontend)(nil)

// New returns a gateway that does not listen yet.
func New(cfg Config) *Frontend {
	if cfg.Threads == (resp.Threads{}) && cfg.NewPoller == nil {
		cfg.Threads = resp.ThreadsFor(runtime.GOMAXPROCS(0))
	}
	return &Frontend{cfg: cfg}
}

// Addr returns the TCP address for clients, empty for none.
func (s *Frontend) Addr() string { return s.redisAddr }

// Close implements frontend.Frontend.
func (s *Frontend) Close() error {
	s.Drain()
	if s.stopSentinel != nil {
		s.stopSentinel()
	}
	return errors.Join(s.gateway.Close(), s.copies.close())
}

// Drain implements frontend.Drainer. Imports, exports, followers and long scripts would keep their databases here.
func (s *Frontend) Drain() {
	s.gateway.Drain() // This comes first, because an export may be waiting for a script.
	s.transfers.end()
}

// Start listens for clients of Redis, and serves what other servers forward. Clients that the policy trusts are root
// without a password. Others log in, and beyond loopback they speak TLS.
func (s *Frontend) Start(_ context.Context, env *frontend.Env) error {
	s.env = env
	l, err := s.listenRedis()
	if err != nil {
		return err
	}
	o := resp.Options{Open: s.openOrRelay, Replace: s.replace, Swap: s.swap, Revisions: s.revisions, Peers: s.peers, Trusted: catalog.Root, Version: env.Version,
		MaxClients: env.Listen.MaxConnections(), Memory: env.Memory, Log: env.Log, Threads: s.cfg.Threads, NewPoller: s.cfg.NewPoller}
	o.Peek, o.Colocate, o.SetSource = s.peek, s.colocate, s.setSource
	o.Origin, o.Flushed, o.Replaced = mediaset.Origin, s.noteFlush, s.noteReplaced
	var policy listen.Policy // It holds for the ports of databases and of the Sentinel too.
	if l != nil {
		policy.Login = l.Policy.Login || s.cfg.Login
	}
	o.Login, o.LoginOptional = s.redisLogin, !policy.Login
	o.Admit = func(c net.Conn) (context.Context, error) {
		ctx := listen.WithPeer(context.Background(), c)
		return ctx, policy.CheckTrust(ctx)
	}
	var sentinel *listen.Listener
	if l != nil && s.cfg.Ports != (PortRange{}) && l.Addr().Network() == "tcp" {
		o.Topology = s.newTopology(l)
		if sentinel, err = s.listenSentinel(); err != nil {
			return err
		}
	}
	if s.gateway, err = resp.New(o); err != nil {
		return err
	}
	if t, ok := o.Topology.(*topology); ok {
		s.stopSentinel = t.start()
	}
	env.Registry.MustRegister(s.gateway.Collector())
	s.transfers.life, s.transfers.cancel = context.WithCancel(context.Background())
	env.Route(api.Mount{Path: dbtransfer.Path, Known: http.HandlerFunc(s.serveTransfer)})
	env.Media.OnWanted(s.gateway.ReleaseUnused)
	env.Media.OnMemoryShort(s.gateway.ReleaseOldest)
	// These fail only if the gateway has been closed already.
	peers := env.Listen.Peer(ALPN)
	env.Group.Go(func() { _ = s.gateway.ServePeers(peers) })
	if l != nil {
		s.redisAddr = l.Addr().String()
		env.Group.Go(func() { _ = s.gateway.Serve(l) })
	}
	if sentinel != nil {
		env.Group.Go(func() { _ = s.gateway.ServeSentinel(sentinel) })
	}
	return nil
}

func (s *Frontend) noteFlush(user, addr, name string) {
	s.env.Events.NoteFlush(api.Origin{User: accountOf(user), Address: addr}, request(user, name).Name)
}

// peers returns the other servers, any of which may publish messages.
func (s *Frontend) peers() (map[string]*resp.Elsewhere, <-chan struct{}) {
	servers, changed := s.env.Router.Servers()
	peers := make(map[string]*resp.Elsewhere, len(servers))
	for _, r := range servers {
		peers[serverID(r)] = &resp.Elsewhere{Connect: r.Dialer(ALPN)}
	}
	return peers, changed
}

// serverID names one run of a server.
func serverID(r *route.Remote) string {
	return fmt.Sprint(r.Process.Wire, r.Process.Started.UnixNano())
}

// listenRedis listens for clients of Redis. It returns nil if this server has no Redis port.
func (s *Frontend) listenRedis() (*listen.Listener, error) {
	if !s.env.Gateway || s.cfg.Addr == "" || s.cfg.Addr == "none" {
		return nil, nil
	}
	l, err := s.env.Listen.Public(s.cfg.Addr, listen.TLS)
	if err != nil && s.cfg.Optional { // The address is only the default.
		s.env.Log.Info("default Redis address is in use, so this server has no Redis port; --redis HOST:PORT chooses another", "addr", s.cfg.Addr)
		return nil, nil
	}
	if err != nil {
		return nil, api.WithHint(fmt.Errorf("redis: %w", err), "is another server running? --redis HOST:PORT chooses another address, --redis none disables Redis")
	}
	return l, nil
}

// listenSentinel listens at Config.SentinelPort, with the policy of Config.Addr. It returns nil if that port is 0.
func (s *Frontend) listenSentinel() (*listen.Listener, error) {
	if s.cfg.SentinelPort == 0 {
		return nil, nil
	}
	l, err := s.env.Listen.Public(net.JoinHostPort(hostOf(s.cfg.Addr), strconv.Itoa(s.cfg.SentinelPort)), listen.TLS)
	if err != nil {
		return nil, api.WithHint(fmt.Errorf("redis: %w", err), "is a Sentinel running? --redis-sentinel-port chooses another port")
	}
	return l, nil
}

// trusted is the name of clients who give a password but no name: root.
const trusted = "default"

// accountOf returns the name that a Redis user has in the catalog.
func accountOf(user string) string {
	if user == trusted {
		return catalog.Root
	}
	return user
}

// redisLogin checks a password of one of Atoll's users.
func (s *Frontend) redisLogin(ctx context.Context, user, password string) (resp.User, error) {
	user = accountOf(user)
	who, err := s.env.Auth.Login(ctx, user, password)
	if errors.Is(err, atoll.ErrDenied) {
		s.env.Auth.NoteRefusedLogin(ctx, "Redis", user)
	}
	if err == nil && who.Viewer {
		err = auth.RefuseViewer(user)
	}
	if err != nil {
		return resp.User{}, err
	}
	return resp.User{Name: who.Name, Admin: who.Root, Login: who.Grant.Login}, nil
}

// request builds the routing request for a user's database. The numbered databases of root are db0 to db15; those of
// other users lie in a directory with the user's name.
func request(user, name string) route.Request {
	user = accountOf(user)
	credential := auth.LoggedIn(user)
	if path, _, _ := strings.Cut(name, "@"); resp.Numbered(path) {
		credential = credential.OwnOnly()
		if user != catalog.Root {
			name = catalog.HomeOf(user) + "/" + name
		}
	}
	return route.Request{Credential: credential, Action: route.ActionFor(name), Kind: catalog.KindDB, Name: name}
}

// find returns the record of a database that a user may read.
func (s *Frontend) find(ctx context.Context, user, name string) (catalog.Medium, error) {
	r := request(user, name)
	r.Action = auth.Read
	return s.env.Router.Find(ctx, r)
}

// openForRedis opens a database for a user.
func (s *Frontend) openForRedis(ctx context.Context, user, name string, create bool) (resp.Database, error) {
	var none resp.Database
	r := request(user, name)
	r.Follows = true
	var right auth.Right
	r.Credential = r.Credential.Noting(&right)
	local, remote, err := s.env.Router.Open(ctx, r)
	onlyReads := errors.Is(err, auth.ErrReadGrant)
	if onlyReads {
		r.Action = auth.Read
		local, remote, err = s.env.Router.Open(ctx, r)
	}
	if create && errors.Is(err, atoll.ErrNotExist) && !strings.Contains(name, "@") {
		if err = s.create(ctx, r.Credential, r.Name); err == nil || errors.Is(err, atoll.ErrExist) {
			local, remote, err = s.env.Router.Open(ctx, r)
		}
	}
	if err != nil {
		return none, err
	}
	if remote != nil {
		hold := func(end func()) func() { return s.env.Auth.Hold(right, end) }
		return none, &resp.Elsewhere{Connect: remote.Dialer(ALPN), Server: serverID(remote), Hold: hold}
	}
	if onlyReads {
		right = right.UntilRaised()
	}
	d := local.Engine.(*db.DB)
	opened := s.hold(right, resp.Database{DB: d, Writer: r.Action == auth.Write && !d.ReadOnly(), Leave: local.Leave})
	if !atoll.IsCopyName(name) { // A copy has no record.
		opened.Medium = local.Rec.ID
	}
	if local.Open == nil && route.ActionFor(r.Name) != auth.Write { // This is a version, not a mirror, which is closed when it advances.
		opened.VersionOf = local.Rec.ID
	}
	return s.allowFollowing(local.Open, opened), nil
}

// create makes a database for the user of a credential.
func (s *Frontend) create(ctx context.Context, c auth.Credential, name string) error {
	who, err := s.env.Auth.Identify(ctx, c)
	if err != nil {
		return err
	}
	_, err = s.env.Control.As(who).CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: string(catalog.KindDB), Owner: who.Name})
	return err
}
