package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/discovery"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/cluster/migrate"
	"github.com/atollstore/atoll/internal/cluster/signon"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
	filesfront "github.com/atollstore/atoll/internal/server/frontend/files"
	nbdfront "github.com/atollstore/atoll/internal/server/frontend/nbd"
	redisfront "github.com/atollstore/atoll/internal/server/frontend/redis"
	s3front "github.com/atollstore/atoll/internal/server/frontend/s3"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/heal"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Options are what the program, not the user, decides.
type Options struct {
	Log     *slog.Logger
	Version string
	Demo    bool // a throw-away cluster; implies Faults
	Faults  bool // serve the calls that break nodes, for tests of clusters

	// LogLevel, if set, is the level of Log, which then follows "atoll config set log-level".
	LogLevel *slog.LevelVar

	// OwnsProcess says that all memory of the process is this server's. Only then does the server
	// limit the garbage collector, and shrink its caches or refuse clients when the heap is large.
	OwnsProcess bool

	// MountHolder returns a command that keeps a mount from Stop to the next start; may be nil.
	MountHolder func(dir string) *exec.Cmd

	// Progress, unless nil, is called often while a disk is being opened, from any goroutine.
	Progress func()

	Machine Machine

	offline bool // serve nobody: for CheckOffline

	// For tests.
	renewLook  time.Duration // 0: an hour
	weighEvery time.Duration // 0: the constant
	etcdQuota  int64         // of the embedded etcd; 0: its default
	level      int           // newest format level; 0: catalog.Level

	historyStep time.Duration // 0: history.Step
}

// Took tells how long the stages of the start took.
type Took struct{ Catalog, Nodes, All time.Duration }

// Server is a running server. Its methods may be called concurrently.
type Server struct {
	cfg     *Config
	opts    Options
	log     *slog.Logger
	reg     *prometheus.Registry
	memory  *budget.Pool
	metrics metrics
	home    *member.Home
	took    Took
	started time.Time

	self       *member.Config
	membership *member.Membership
	discovery  *discovery.Service // nil without the setting peers
	neighbours *member.Peers
	jobs       *periodic.Runner
	events     *health.EventLog
	cat        *catalog.Catalog
	cluster    catalog.Cluster
	keys       *crypt.Keyring // nil without a cluster key
	nodes      *stream.Nodes
	wirePeers  *wire.Peers
	members    *listen.Members
	users      *qos.Background // what users wait for, and what is left for other work
	disks      *disks.Set
	volumes    *mediaset.Set
	quotas     *quota.Service
	exports    *export.Service
	stats      *mediastats.Stats
	router     *route.Router
	logins     *auth.Service
	signOn     *signon.Service
	monitor    *health.Monitor
	worker     *maintenance.Worker
	control    *service.API

	frontends []frontend.Frontend
	drainers  []frontend.Drainer // of those that have started
	env       *frontend.Env
	routes    []api.Mount // of the frontends
	nbd       *nbdfront.Frontend
	redis     *redisfront.Frontend
	s3        *s3front.Frontend
	files     *filesfront.Mounts

	apiAddr string
	https   []*http.Server

	cancel   context.CancelFunc // ends the background work
	stopping chan struct{}      // closed when Stop begins
	ready    atomic.Bool        // Start has succeeded.
	wg       sync.WaitGroup
	failed   chan error
	closes   []func() error // in order of start; run backwards

	mu struct {
		sync.Mutex
		session *catalog.Session
		stopped bool
	}
}

// metrics are those of all parts.
type metrics struct {
	catalog *catalog.Metrics
	node    *node.Metrics
	wire    *wire.Metrics
	stream  *stream.Metrics
	medium  *medium.Metrics

	controller *controller.Metrics
	heal       *heal.Metrics
}

// Start starts a server and returns when it serves. ctx bounds the start. What
// was begun is undone when it fails.
func Start(ctx context.Context, cfg *Config, o Options) (s *Server, err error) {
	o.Faults = o.Faults || o.Demo
	s = newServer(cfg, o)
	bg, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	if o.OwnsProcess {
		cfg.warnOfMemoryLimit(s.log)
		s.wg.Go(func() { s.memory.Run(bg) })
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Stop())
			s = nil
		}
	}()
	steps := []func(context.Context, context.Context) error{
		s.readKeys, s.startDiscovery, s.openHome, s.checkPorts, s.openCatalog, s.checkKeys, s.openMembers, s.openSession,
		s.checkKeys, s.enableEncryption, // again, because a rotation sees this server only once it has a session
		s.openDisks, s.followGeneration, s.startController, s.openVolumes, s.startHealer, s.guardCatalog, s.startFrontends, s.startHistory, s.serveAPI, s.invitePeers,
	}
	if o.offline {
		steps = []func(context.Context, context.Context) error{s.readKeys, s.openHome, s.openCatalog, s.checkKeys, s.openMembers, s.openSession, s.openDisks, s.openVolumes}
	}
	for _, step := range steps {
		if err := step(ctx, bg); err != nil {
			return s, err
		}
	}
	s.wg.Go(func() { s.watchSession(bg) })
	if !o.offline {
		s.wg.Go(func() { s.membership.HeedRevoked(bg) })
		s.wg.Go(func() { s.membership.RetireServers(bg) })
	}
	if !o.Demo && !o.offline {
		s.wg.Go(func() { s.membership.KeepIdentity(bg) })
		s.onStop(s.membership.KeepBackups())
	}
	if !o.Demo && !o.offline && len(cfg.Etcd) == 0 {
		s.membership.FollowQuorum(s.router.Idle)
		s.wg.Go(func() { s.membership.Learn(bg) })
		s.wg.Go(func() { s.membership.Promote(bg) })
	}
	s.wg.Go(func() { s.events.Run(bg, s.cat) })
	if o.LogLevel != nil {
		s.wg.Go(func() { s.followLogLevel(bg) })
	}
	if !o.offline {
		s.onStop(s.monitor.Start(bg))
		s.env.Listen.HandlePeers(route.ProbeALPN, s.router.AnswerProbes)
		s.onStop(s.router.WatchLinks(bg))
	}
	s.ready.Store(true)
	s.took.All = time.Since(s.started)
	s.log.Info("server ready", "took", s.took.All, "cluster", s.cluster.ID, "api", s.apiAddr, "nbd", s.NBDAddr(), "redis", s.RedisAddr(), "s3", s.S3Addr())
	return s, nil
}

// newServer returns a server of which nothing runs yet.
func newServer(cfg *Config, o Options) *Server {
	o.level = cmp.Or(o.level, catalog.Level)
	o.Machine = o.Machine.withDefaults()
	s := &Server{
		cfg: cfg, opts: o, log: o.Log, reg: prometheus.NewRegistry(), users: qos.NewBackground(), started: time.Now(), failed: make(chan error, 8),
		stopping: make(chan struct{}), cancel: func() {}, self: cfg.memberConfig(), memory: budget.New(cfg.Memory),
	}
	s.self.Net, s.self.Store, s.self.Hostname = o.Machine.Net, o.Machine.Store, o.Machine.Hostname
	s.self.Clock = clock.New(o.Machine.WallClock)
	s.self.UsedDisk = func(ctx context.Context) string { return disks.FirstUsed(ctx, cfg.disks()) }
	s.self.DetectNAT()
	s.newMetrics()
	s.jobs = &periodic.Runner{Log: s.log, HasQuorum: func() bool { return s.session().Valid() }}
	s.events = health.NewEventLog(health.EventOptions{Session: s.session, Leads: s.leads, Host: cfg.Host, Offline: o.offline, Log: s.log})
	return s
}

func (s *Server) newMetrics() {
	s.reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	info := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "atoll_build_info", Help: "Always 1; the version is the label."}, []string{"version"})
	info.WithLabelValues(s.opts.Version).Set(1)
	s.reg.MustRegister(info)
	s.memory.Register(s.reg)
	s.metrics = metrics{
		catalog: catalog.NewMetrics(s.reg), node: node.NewMetrics(s.reg), wire: wire.NewMetrics(s.reg), stream: stream.NewMetrics(s.reg),
		medium:     medium.NewMetrics(s.reg),
		controller: controller.NewMetrics(s.reg), heal: heal.NewMetrics(s.reg),
	}
}

// onStop has fn run at Stop, before what was registered earlier.
func (s *Server) onStop(fn func() error) { s.closes = append(s.closes, fn) }

// Failed tells when the server cannot go on.
func (s *Server) Failed() <-chan error { return s.failed }

// Took returns how long the start took.
func (s *Server) Took() Took { return s.took }

// APIAddr and NBDAddr return the TCP addresses served, empty for none.
func (s *Server) APIAddr() string { return s.apiAddr }

// NBDAddr returns the TCP address of NBD, empty for none.
func (s *Server) NBDAddr() string { return s.nbd.Addr() }

// Socket returns the path of the API's Unix socket.
func (s *Server) Socket() string { return s.home.Path("api.sock") }

// Stop ends everything in order; it returns when nothing runs any more, except what
// waits for a hung disk. Volumes are checkpointed and released, so that the next start is quick.
func (s *Server) Stop() error {
	s.mu.Lock()
	again := s.mu.stopped
	s.mu.stopped = true
	s.mu.Unlock()
	if again {
		return nil
	}
	close(s.stopping)
	began := time.Now()
	handOver := func() error {
		for _, d := range s.drainers {
			d.Drain()
		}
		if s.router != nil && !s.opts.offline && !s.opts.Demo {
			s.router.LeaveAll()
			s.awaitBalancer(began)
		}
		return nil
	}
	join := func() error {
		s.cancel()
		s.wg.Wait()
		return nil
	}
	var errs []error
	for _, step := range slices.Backward(slices.Concat([]func() error{join}, s.closes, []func() error{handOver})) {
		errs = append(errs, s.stopStep(began, step))
	}
	s.log.Info("server stopped", "err", errors.Join(errs...))
	return errors.Join(errs...)
}

// While a disk hangs, a step of the stop is left behind once the stop has taken stopPatience, and the step itself
// stepPatience. The later steps still matter: the process keeps its ports and locks until the disk answers.
const (
	stopPatience = 15 * time.Second
	stepPatience = 3 * time.Second
)

func (s *Server) stopStep(began time.Time, step func() error) error {
	if s.disks == nil {
		return step()
	}
	return s.disks.UnlessHung(time.Now().Add(max(stopPatience-time.Since(began), stepPatience)), step)
}

func (s *Server) openHome(ctx, _ context.Context) error {
	h, err := member.OpenHome(ctx, s.self)
	if err != nil {
		return err
	}
	s.home, s.cfg.added = h, h.AddedDisks()
	s.onStop(h.Close)
	s.newMembership()
	s.onStop(s.membership.WithdrawJoin)
	if err := s.membership.CheckValidity(); err != nil {
		s.log.Error("other servers will refuse this one; "+api.Hint(err), "err", err)
	}
	return nil
}

// openCatalog starts or reaches etcd and loads the catalog.
func (s *Server) openCatalog(ctx, _ context.Context) error {
	start := time.Now()
	s.onStop(s.membership.CloseCatalog)
	if err := s.membership.OpenCatalog(ctx); err != nil {
		return s.membership.ExplainByClock(err)
	}
	s.cat, s.cluster = s.membership.Catalog()
	s.took.Catalog = time.Since(start)
	return nil
}

func (s *Server) guardCatalog(_, _ context.Context) error {
	s.onStop(s.membership.GuardCatalog())
	s.onStop(s.events.Drain) // The frontends have closed by then.
	return nil
}

func (s *Server) fail(err error) {
	select {
	case s.failed <- err:
	default:
	}
}

// openMembers serves other members and reaches them.
func (s *Server) openMembers(_, bg context.Context) error {
	m, err := s.membership.ListenForMembers()
	if err != nil {
		return err
	}
	s.members = m
	s.onStop(m.Close)
	id := s.home.Identity
	conf := id.ClientTLS("")
	conf.NextProtos = []string{listen.ProtoWire}
	peers := wire.NewPeers(wire.PeersOptions{
		Net: s.self.Net, TLS: conf, Cluster: s.cluster.ID, Conns: 2, Log: s.log, Metrics: s.metrics.wire,
		Stripes: s.opts.Machine.Stripes, StripeBytes: s.opts.Machine.StripeBytes, StripeRate: s.opts.Machine.StripeRate,
		StripeMemory: s.memory.Share(budget.Stripes),
	})
	s.wirePeers = peers
	s.onStop(peers.Close)
	s.nodes = stream.NewNodes(stream.NodesOptions{
		Catalog: s.cat, Log: s.log, Metrics: s.metrics.stream,
		Self:           func() atoll.UUID { return s.session().ID() },
		Dial:           func(n catalog.Node) wire.Node { return peers.Client(n.Addr, n.ID, n.Incarnation) },
		ReplicaTimeout: s.replicaTimeout,
		ChainBlocks:    s.opts.Machine.ChainBlocks,
	})
	s.onStop(s.nodes.Close)
	s.newDisks()
	data := wire.Serve(wire.ServerOptions{
		Listener: m.Wire, Cluster: s.cluster.ID, Lookup: s.disks.Lookup, Forward: s.nodes.Remote, Log: s.log, Metrics: s.metrics.wire,
		Memory: s.memory.Share(budget.Forwarding), RequestMemory: s.memory.Share(budget.Replication),
		Stripes: s.opts.Machine.Stripes, StripeMemory: s.memory.Share(budget.Stripes),
	})
	s.onStop(data.Close)
	return nil
}

func (s *Server) replicaTimeout() time.Duration {
	return cmp.Or(s.cat.State().Overrides.ReplicaTimeout, s.cfg.ReplicaTimeout)
}

// openSession announces this process.
func (s *Server) openSession(ctx, _ context.Context) error {
	if err := s.endOldSession(ctx); err != nil {
		return err
	}
	if err := s.migrate(ctx); err != nil {
		return err
	}
	self := catalog.Process{
		PID: s.opts.Machine.PID, Roles: s.membership.Roles(), Member: s.home.ID(), Level: s.opts.level, API: s.self.Reach(s.cfg.Listen), NBD: s.self.ClientAddr(s.nbdTCP()),
		Wire: s.self.Reach(s.members.Addr()), Version: s.opts.Version, Started: s.started.UTC(), Copies: s.cfg.Replicas, FollowsSwaps: true,
		Keys: s.keys.IDs(), BindsKeys: true,
	}
	if s.opts.offline {
		self.API, self.NBD = "", ""
	} else if s.cfg.ClientAdvertise != "" {
		self.ClientAPI = s.self.ClientAddr(s.cfg.Listen)
	}
	if lost := s.session(); lost != nil { // A new session repairs no link.
		self.Probes, self.Unreachable = lost.Process().Probes, lost.Process().Unreachable
		self.Sentinel = lost.Process().Sentinel
	}
	sess, err := s.openHostSession(ctx, self)
	if err != nil {
		return err
	}
	s.mu.Lock()
	first := s.mu.session == nil
	s.mu.session = sess
	s.mu.Unlock()
	if err := host.WriteFile(s.home.Path(member.SessionFile), []byte(sess.ID().String()+"\n")); err != nil {
		s.log.Warn("session not recorded; after a crash the next start waits for its lease to expire", "err", err)
	}
	if first {
		s.onStop(func() error {
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			defer cancel()
			err := s.session().Close(ctx)
			for _, kind := range []error{atoll.ErrFenced, atoll.ErrUnreachable, atoll.ErrUnavailable, atoll.ErrTimeout} {
				if errors.Is(err, kind) {
					return nil // it had ended by itself, or will, with its lease
				}
			}
			return err
		})
	}
	return nil
}

// migrate precedes every session, because a catalog can be restored from an old backup while this server runs.
func (s *Server) migrate(ctx context.Context) error {
	if s.opts.offline { // A check must not end the way back.
		return migrate.Check(ctx, s.cat)
	}
	return migrate.Run(ctx, s.cat, migrate.Options{Backup: s.membership.TakeBackup, Log: s.log})
}

// endOldSession ends what a crash of this server left: whoever holds the lock of
// the data directory is its successor, so nobody need wait for the old lease. A copy
// of the directory has a lock of its own, but OpenCatalog has refused that.
func (s *Server) endOldSession(ctx context.Context) error {
	text, err := os.ReadFile(s.home.Path(member.SessionFile))
	if err != nil {
		return nil // the first start, or a clean stop
	}
	var id atoll.UUID
	if err := id.UnmarshalText([]byte(strings.TrimSpace(string(text)))); err != nil {
		return nil // cut short by the crash; its lease ends by itself
	}
	return s.cat.EndSession(ctx, id)
}

func (s *Server) nbdTCP() string {
	if !s.cfg.has("gateway") || s.cfg.NBD == "none" {
		return ""
	}
	return s.cfg.NBD
}

func (s *Server) session() *catalog.Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.session
}

// watchSession opens another session when one is lost: its lease ran out, so
// that others may own its media now, and its nodes count as down. Media that nobody has
// taken over go on under the new one.
func (s *Server) watchSession(bg context.Context) {
	for {
		select {
		case <-s.stopping:
			return
		case <-s.session().Lost():
		}
		select {
		case <-s.stopping:
			return
		default:
		}
		s.log.Warn("session lost; registering this server again")
		s.volumes.DropViews()
		s.exports.DisconnectVersions()
		for backoff := retry.NewBackoff(100*time.Millisecond, 2*time.Second); ; {
			err := s.openSession(bg, bg)
			if errors.Is(err, member.ErrDuplicate) {
				s.fail(err)
				return
			}
			if err == nil {
				err = s.catchUpKeys(bg)
			}
			if err == nil {
				if err = s.disks.Register(bg); err == nil {
					s.volumes.SetSession(s.session())
					break
				}
			}
			s.log.Warn("registration failed; retrying", "err", err)
			select {
			case <-s.stopping:
				return
			case <-time.After(backoff.Next()):
			}
		}
	}
}

// startController runs the control loops when this process is elected.
func (s *Server) startController(_, bg context.Context) error {
	s.onStop(periodic.Start(bg, func(ctx context.Context) {
		for ctx.Err() == nil {
			changed, sess := s.membership.RoleChanged(), s.session()
			if !s.membership.Controls() {
				if err := s.cat.Abdicate(ctx, sess, member.ControllerRole); err != nil && ctx.Err() == nil {
					s.log.Debug("office not given up yet", "err", err)
					_ = retry.Sleep(ctx, time.Second)
					continue
				}
				select {
				case <-ctx.Done():
				case <-changed:
				case <-sess.Lost():
					s.nextSession(ctx, sess)
				}
				continue
			}
			c := controller.Open(controller.Options{Catalog: s.cat, Nodes: s.nodes, Media: settling{s}, RepairAfter: s.cfg.RepairFrom, Session: sess, Copies: s.cfg.Replicas, Log: s.log, Metrics: s.metrics.controller})
			select {
			case <-ctx.Done():
			case <-changed:
			case <-sess.Lost():
				s.nextSession(ctx, sess)
			}
			if err := c.Close(); err != nil {
				s.log.Warn("controller not closed cleanly", "err", err)
			}
		}
	}))
	return nil
}

// nextSession waits until another session has taken the place of old.
func (s *Server) nextSession(ctx context.Context, old *catalog.Session) {
	for s.session() == old {
		if retry.Sleep(ctx, 100*time.Millisecond) != nil {
			return
		}
	}
}

// openDisks starts the storage nodes.
func (s *Server) openDisks(ctx, bg context.Context) error {
	if !s.cfg.has("node") {
		return nil
	}
	start := time.Now()
	s.onStop(s.disks.Close)
	if err := s.disks.OpenAll(ctx); err != nil {
		return err
	}
	s.wg.Go(func() { s.disks.Report(bg) })
	s.took.Nodes = time.Since(start)
	return nil
}

// leads reports whether this process is the elected controller.
func (s *Server) leads() bool {
	id := s.session().ID()
	return s.cat.State().Leaders["controller"] == id && s.session().Valid()
}

// RedisAddr returns the TCP address for clients of Redis, empty for none.
func (s *Server) RedisAddr() string { return s.redis.Addr() }

// S3Addr returns the TCP address for clients of S3, empty for none.
func (s *Server) S3Addr() string { return s.s3.Addr() }
