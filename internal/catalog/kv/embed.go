package kv

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
	"go.etcd.io/etcd/server/v3/lease"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// EtcdOptions says how to run the embedded etcd member.
type EtcdOptions struct {
	Dir  string // of the member's data; made with mode 0700
	Name string // of the member, unique in the cluster

	// PeerAddr is the "host:port" where other members reach this one; they
	// speak TLS with certificates on both sides, always. Empty: there is no
	// listener and there can be no other members.
	PeerAddr string
	// PeerListen is the address that the member binds for them; empty: PeerAddr.
	PeerListen string
	PeerTLS    EtcdTLS
	// PeerGate decides who is let in as a peer, in place of etcd, to which any
	// certificate of the authority is right. PeerSocket is then where etcd listens, in
	// a directory of mode 0700.
	PeerGate   *tls.Config
	PeerSocket string
	// PeerDial, with PeerGate, lets a member that waits for a quorum search for members whose addresses
	// have changed. Seeds are further peer addresses at which it asks.
	PeerDial *tls.Config
	Seeds    []string
	// Answers, if set, reports whether the member of that name runs at a peer address. Such a member
	// is not redirected to another address, where a copy of it may run.
	Answers func(ctx context.Context, name, peerAddr string) bool
	// WaitHint is logged as advice while the member waits for a quorum.
	WaitHint string

	// ClientSocket is the path of a Unix socket for clients on this machine, in
	// a directory of mode 0700; empty: none. Clients in this process need none.
	ClientSocket string
	// ClientAddr is a "host:port" for processes elsewhere that are no members.
	// They too need a certificate by the same authority. Empty: none.
	ClientAddr string

	// InitialCluster maps the names of the first members to their peer
	// addresses; nil for a cluster of one. When joining it names the members
	// that are there and this one, as AddMember returned it.
	InitialCluster map[string]string
	// Join says that the cluster exists already.
	Join bool
	// ClusterToken keeps members of different clusters apart.
	ClusterToken string
	// Quota is the size in bytes at which the member refuses writes; 0: 4 GiB.
	Quota int64

	Log *slog.Logger
}

// EtcdTLS names the files of a member's key, its certificate (for a server and a
// client) and the authority that signs those of all members.
type EtcdTLS struct {
	Cert, Key, CA string
	// ServerName is what the certificates of other members are valid for;
	// empty: the host part of their address.
	ServerName string
}

// EtcdServer is an embedded etcd member. It keeps all history until a Maintainer
// compacts it.
type EtcdServer struct {
	closing sync.Once

	e      *embed.Etcd
	client *clientv3.Client
	dir    string
	addr   string // for other members
	socket string
	gate   *peerGate // nil without PeerGate
	guard  *crashGuard
	lock   *os.File
	quiet  atomic.Bool // closing: what etcd says no longer matters
	gone   atomic.Bool // it is being removed: that it stops is no failure

	renewals sync.WaitGroup // joined by Close

	unstarted struct { // the learner that PromoteLearners has seen without a name
		id    uint64
		since time.Time
	}
}

const (
	// etcdQuota leaves a reserve above the 2 GiB that a directory may have been
	// filled to, and etcdRequest above the 1.5 MiB that a record may have: removing
	// takes writes.
	etcdQuota   = 4 << 30
	etcdRequest = 2 << 20
	etcdStart   = 30 * time.Second // waiting for a leader
	soloTick    = 60               // ms; a shorter one costs CPU when idle
	clusterTick = 50
)

// catchUpEntries is how far a member may be behind before it gets a snapshot instead of the
// log. Until a member that was away has answered, the leader sends it the same missing entries,
// up to 1 MiB, again for every heartbeat, and every read causes a heartbeat. With etcd's 5,000
// entries these copies fill its queue and keep the member behind for minutes.
const catchUpEntries = 128

// unstartedLife is how long a learner may take to start. By then its server has given
// up or died, and it keeps others from joining.
const unstartedLife = etcdStart + 15*time.Second

// StartEtcd starts the member and waits until it serves. The first start makes
// its data, later ones find it; InitialCluster and Join matter at the first only.
// ErrInvalid for options that make no sense, ErrBusy when another process runs
// on the directory, ErrUnavailable when no leader was elected in time, ErrCorrupt
// for a log that is damaged or older than the leader knows it to be. Call
// InspectStopped first, unless the directory is new.
func StartEtcd(ctx context.Context, opts EtcdOptions) (*EtcdServer, error) {
	s := &EtcdServer{dir: opts.Dir, addr: opts.PeerAddr, socket: opts.ClientSocket, guard: newCrashGuard()}
	cfg, err := etcdConfig(opts, s.guard.hook(zapLogger(opts.Log, &s.quiet)))
	if err != nil {
		return nil, fmt.Errorf("start etcd member %s: %w", opts.Name, err)
	}
	if s.lock, err = prepare(opts); err != nil {
		return nil, fmt.Errorf("start etcd member %s: %w", opts.Name, err)
	}
	if opts.PeerGate != nil && opts.PeerAddr != "" {
		if s.gate, err = openGate(opts); err != nil {
			host.CloseLocked(s.lock)
			return nil, fmt.Errorf("start etcd member %s: %w", opts.Name, err)
		}
	}
	if s.e, err = s.guard.start(cfg); err != nil {
		s.closeGate()
		host.CloseLocked(s.lock)
		return nil, fmt.Errorf("start etcd member %s in %s: %w", opts.Name, opts.Dir, explainFailedStart(opts.Dir, err))
	}
	prewrite := func() {
		if host.OverwritesInPlace(opts.Dir) {
			_ = prewriteLog(logDir(opts.Dir)) // A failure costs only speed.
		}
	}
	s.e.Server.GoAttach(func() { commitDatabase(s.e.Server.KV(), prewrite, s.e.Server.StoppingNotify()) })
	if err := s.awaitReady(ctx, opts); err != nil {
		s.quiet.Store(true)
		s.e.Server.HardStop() // Close would wait until the member is ready or has stopped.
		s.closeGate()
		s.e.Close()
		host.CloseLocked(s.lock)
		return nil, fmt.Errorf("start etcd member %s: %w", opts.Name, err)
	}
	s.dropPhantomPeers()
	s.client = v3client.New(s.e.Server)
	return s, nil
}

// awaitReady waits until the member has joined a quorum, and logs whom it waits for.
func (s *EtcdServer) awaitReady(ctx context.Context, opts EtcdOptions) error {
	ctx, done := context.WithTimeout(ctx, etcdStart)
	defer done()
	defer s.exchangeAddresses(ctx, opts)()
	report := time.After(etcdStart / 10)
	for {
		select {
		case <-s.e.Server.ReadyNotify():
			return nil
		case err := <-s.e.Err():
			return fmt.Errorf("%w: %w", err, atoll.ErrIO)
		case <-s.guard.crashed:
			return s.guard.err
		case <-s.e.Server.StopNotify():
			return atoll.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("wait for the other members %v to elect a leader: %w: %w", s.peers(), ctx.Err(), atoll.ErrUnavailable)
		case <-report:
			if peers := s.peers(); opts.Log != nil && len(peers) > 0 {
				opts.Log.Warn("waiting for a majority of the controllers", "others", peers, "hint", opts.WaitHint)
			}
		}
	}
}

// peers lists the addresses of the other members, as this one last knew them.
func (s *EtcdServer) peers() (addrs []string) {
	for _, m := range s.e.Server.Cluster().Members() {
		if uint64(m.ID) != s.ID() && len(m.PeerURLs) > 0 {
			addrs = append(addrs, strings.TrimPrefix(m.PeerURLs[0], "https://"))
		}
	}
	return addrs
}

// KV returns the store as this process uses it, without a connection. It ends
// with the server.
func (s *EtcdServer) KV() *Etcd {
	e := newEtcd(s.client)
	e.renew, e.local = s.renew, s
	return e
}

// defragment rewrites the member's file, which stops it meanwhile: so another member
// leads, if one can. The in-process client's own call for this panics.
func (s *EtcdServer) defragment() error {
	_ = s.e.Server.TryTransferLeadershipOnShutdown()
	return s.e.Server.Defragment()
}

// renew renews a lease without the stream that the client would open for it.
// The server's call may outlast ctx when the disk stalls; whoever counts on the
// lease must not wait for that. It asks the leader, and goes on asking that one
// for as long as it may take, also when it is dead: so others are begun beside
// it, which ask whoever leads by then.
func (s *EtcdServer) renew(ctx context.Context, id LeaseID) error {
	return hedge(ctx, renewAgain, 1, func(answer chan<- error) {
		s.renewals.Go(func() {
			_, err := s.e.Server.LeaseRenew(ctx, lease.LeaseID(id))
			if errors.Is(err, lease.ErrLeaseNotFound) {
				err = fmt.Errorf("%w: %w", err, atoll.ErrNotExist)
			}
			select {
			case answer <- err:
			case <-ctx.Done():
			}
		})
	})
}

// renewAgain is how long a renewal waits for an answer before another is begun.
const renewAgain = atoll.RenewTimeout / 4

// hedge begins a call, another one each time that step has passed without an
// answer or one has failed, and returns nil after the first success. Otherwise it
// returns the last error when that many in a row have failed, ErrNotExist at
// once, or ctx's error. What is begun ends by itself.
func hedge(ctx context.Context, step time.Duration, failures int, begin func(answer chan<- error)) error {
	answer := make(chan error)
	again := time.NewTicker(step)
	defer again.Stop()
	for {
		begin(answer)
		select {
		case err := <-answer:
			if failures--; err == nil || failures <= 0 || errors.Is(kind(err), atoll.ErrNotExist) {
				return err
			}
		case <-again.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Err returns a channel on which an error arrives when the member stops by
// itself.
func (s *EtcdServer) Err() <-chan error { return s.e.Err() }

// Retire tells that the member is about to be removed from its cluster, upon which
// it stops by itself. Err reports that no more.
func (s *EtcdServer) Retire() { s.gone.Store(true); s.quiet.Store(true) }

// Retired reports whether Retire was called.
func (s *EtcdServer) Retired() bool { return s.gone.Load() }

// Close stops the member and waits for it. It may be called again.
func (s *EtcdServer) Close() (err error) {
	s.closing.Do(func() { err = s.close() })
	return err
}

func (s *EtcdServer) close() error {
	s.quiet.Store(true)
	err := s.client.Close()
	s.e.Close()
	s.closeGate()
	s.renewals.Wait()
	if s.socket != "" {
		_ = os.Remove(s.socket) // etcd does so itself, normally
	}
	if cerr := host.CloseLocked(s.lock); cerr != nil && err == nil {
		err = cerr
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("close etcd member in %s: %w", s.dir, err)
	}
	return nil
}

func (s *EtcdServer) closeGate() {
	if s.gate != nil {
		_ = s.gate.Close() // it is a listener
	}
}

// Members lists the cluster's members.
func (s *EtcdServer) Members(ctx context.Context) ([]Member, error) { return s.KV().Members(ctx) }

// ID returns the member's number in its cluster.
func (s *EtcdServer) ID() uint64 { return uint64(s.e.Server.MemberID()) }

// noteMany has the next start of the member leave time for elections among many.
func (s *EtcdServer) noteMany() error {
	path := filepath.Join(s.dir, manyFile)
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return fmt.Errorf("note that there are other members: %w: %w", err, atoll.ErrIO)
	}
	return nil
}

// AddMember is Etcd.AddMember, with this member's present address in the result.
func (s *EtcdServer) AddMember(ctx context.Context, name, peerAddr string) (map[string]string, error) {
	if err := s.noteMany(); err != nil {
		return nil, err
	}
	if err := s.Announce(ctx); err != nil && !errors.Is(err, atoll.ErrBusy) { // After ErrBusy, the stored address works too.
		return nil, err
	}
	return s.KV().AddMember(ctx, name, peerAddr)
}

// PromoteLearners gives those members a vote that have caught up, and returns
// their names. The others are left for the next time, except one that has not started
// within unstartedLife: it is removed. One goroutine at a time calls it.
func (s *EtcdServer) PromoteLearners(ctx context.Context) ([]string, error) {
	known := s.e.Server.Cluster().Members() // Unlike s.Members, this sends nothing to the others.
	if len(known) > 1 {
		if err := s.noteMany(); err != nil {
			return nil, err
		}
	}
	if !slices.ContainsFunc(known, func(m *membership.Member) bool { return m.IsLearner }) {
		return nil, nil
	}
	members, err := s.Members(ctx)
	if err != nil {
		return nil, err
	}
	var done []string
	for _, m := range members {
		if m.Learner && m.Name == "" {
			if s.unstarted.id != m.ID {
				s.unstarted.id, s.unstarted.since = m.ID, time.Now()
			}
			if time.Since(s.unstarted.since) >= unstartedLife {
				return done, s.RemoveMember(ctx, m.ID)
			}
		}
		if m.Learner && s.PromoteMember(ctx, m.ID) == nil {
			done = append(done, m.Name)
		}
	}
	return done, nil
}

// PromoteMember gives a learner its vote; ErrBusy while it has not caught up.
func (s *EtcdServer) PromoteMember(ctx context.Context, id uint64) error {
	ctx, done := bound(ctx)
	defer done()
	if _, err := s.client.MemberPromote(ctx, id); err != nil {
		if errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
			return fmt.Errorf("promote etcd member %x: %w: %w", id, err, atoll.ErrBusy)
		}
		return fmt.Errorf("promote etcd member %x: %w", id, kind(err))
	}
	return nil
}

// RemoveMember is Etcd.RemoveMember.
func (s *EtcdServer) RemoveMember(ctx context.Context, id uint64) error {
	return s.KV().RemoveMember(ctx, id)
}

// prepare makes the directories and locks the member's.
func prepare(opts EtcdOptions) (*os.File, error) {
	dirs := []string{opts.Dir}
	for _, path := range []string{opts.ClientSocket, opts.PeerSocket} {
		if path != "" {
			dirs = append(dirs, filepath.Dir(path))
		}
	}
	for _, dir := range dirs {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("make directory: %w: %w", err, atoll.ErrIO)
		}
		info, err := os.Stat(dir)
		if err != nil {
			return nil, fmt.Errorf("look at directory: %w: %w", err, atoll.ErrIO)
		}
		if info.Mode().Perm()&0o077 != 0 {
			return nil, fmt.Errorf("use directory %s of mode %v: others may enter it; chmod it to 0700: %w",
				dir, info.Mode().Perm(), atoll.ErrInvalid)
		}
	}
	lock, err := lockFile(filepath.Join(opts.Dir, "lock"))
	if err != nil {
		return nil, err
	}
	if opts.many() {
		if err := os.WriteFile(filepath.Join(opts.Dir, manyFile), nil, 0o600); err != nil {
			host.CloseLocked(lock)
			return nil, fmt.Errorf("note that there are other members: %w: %w", err, atoll.ErrIO)
		}
	}
	if opts.ClientSocket != "" {
		_ = os.Remove(opts.ClientSocket) // left behind by a crash; the lock is ours
	}
	if opts.PeerSocket != "" {
		_ = os.Remove(opts.PeerSocket)
	}
	return lock, nil
}

// etcdConfig translates the options.
func etcdConfig(opts EtcdOptions, log *zap.Logger) (*embed.Config, error) {
	if opts.Dir == "" || opts.Name == "" || strings.ContainsAny(opts.Name, "=,") {
		return nil, fmt.Errorf("want a directory, and a name without \"=\" and \",\": %w", atoll.ErrInvalid)
	}
	network := opts.PeerAddr != "" || opts.ClientAddr != ""
	if t := opts.PeerTLS; network && (t.Cert == "" || t.Key == "" || t.CA == "") {
		return nil, fmt.Errorf("want key, certificate and CA for %s%s: %w", opts.PeerAddr, opts.ClientAddr, atoll.ErrInvalid)
	}
	if opts.PeerAddr == "" && (opts.Join || len(opts.InitialCluster) > 1) {
		return nil, fmt.Errorf("want an address for other members: %w", atoll.ErrInvalid)
	}
	cfg := embed.NewConfig()
	cfg.Dir, cfg.Name = filepath.Join(opts.Dir, "member"), opts.Name
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(log)
	cfg.EnableGRPCGateway = false
	cfg.GRPCAdditionalServerOptions = []grpc.ServerOption{grpc.ChainUnaryInterceptor(guardStatus)}
	cfg.QuotaBackendBytes, cfg.MaxRequestBytes = cmp.Or(opts.Quota, etcdQuota), etcdRequest
	cfg.WarningApplyDuration, cfg.WarningUnaryRequestDuration = time.Second, 2*time.Second
	cfg.SnapshotCatchUpEntries, cfg.BackendBatchInterval = catchUpEntries, backendInterval
	cfg.InitialClusterToken = "atoll-" + opts.ClusterToken
	setTicks(cfg, opts)
	setPeers(cfg, opts)
	return cfg, setClients(cfg, opts)
}

// setTicks makes a member that is alone quick to elect itself. Where there is a
// network in between, elections are left more time.
func setTicks(cfg *embed.Config, opts EtcdOptions) {
	cfg.TickMs, cfg.ElectionMs = soloTick, 5*soloTick
	if opts.many() {
		cfg.TickMs, cfg.ElectionMs = clusterTick, 10*clusterTick
	}
}

// manyFile, in the member's directory, tells that the cluster has had more than
// one member.
const manyFile = "many"

func (opts EtcdOptions) many() bool {
	_, err := os.Stat(filepath.Join(opts.Dir, manyFile))
	return err == nil || opts.Join || len(opts.InitialCluster) > 1
}

// nowhere is the peer address of a member that has none: nothing listens and
// nobody dials.
const nowhere = "nowhere.invalid:1"

func setPeers(cfg *embed.Config, opts EtcdOptions) {
	addr := opts.PeerAddr
	cfg.ListenPeerUrls = nil
	if addr == "" {
		addr = nowhere
	} else {
		cfg.ListenPeerUrls = []url.URL{{Scheme: "https", Host: cmp.Or(opts.PeerListen, addr)}}
		if opts.PeerGate != nil {
			cfg.ListenPeerUrls = []url.URL{{Scheme: "unix", Host: opts.PeerSocket}} // etcd takes the path from there
		}
		cfg.PeerTLSInfo.CertFile, cfg.PeerTLSInfo.KeyFile = opts.PeerTLS.Cert, opts.PeerTLS.Key
		cfg.PeerTLSInfo.TrustedCAFile, cfg.PeerTLSInfo.ClientCertAuth = opts.PeerTLS.CA, true
		cfg.PeerTLSInfo.ServerName = opts.PeerTLS.ServerName
		cfg.PeerTLSInfo.SkipClientSANVerify = true // members may come from any address
		cfg.TlsMinVersion = "TLS1.3"
	}
	cfg.AdvertisePeerUrls = []url.URL{{Scheme: "https", Host: addr}}
	if cfg.ClusterState = embed.ClusterStateFlagNew; opts.Join {
		cfg.ClusterState = embed.ClusterStateFlagExisting
	}
	parts := []string{opts.Name + "=https://" + addr}
	for name, peer := range opts.InitialCluster {
		if name != opts.Name {
			parts = append(parts, name+"=https://"+peer)
		}
	}
	cfg.InitialCluster = strings.Join(parts, ",")
}

func setClients(cfg *embed.Config, opts EtcdOptions) error {
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = nil, nil
	if p := opts.ClientSocket; p != "" {
		// A path that is not absolute, or too long, would become an abstract
		// socket, which any local process can open.
		if !filepath.IsAbs(p) || len(p) > 100 {
			return fmt.Errorf("listen on socket %q: want an absolute path of at most 100 bytes: %w", p, atoll.ErrInvalid)
		}
		u := url.URL{Scheme: "unix", Path: p}
		cfg.ListenClientUrls = append(cfg.ListenClientUrls, u)
		cfg.AdvertiseClientUrls = append(cfg.AdvertiseClientUrls, u)
	}
	if opts.ClientAddr != "" {
		u := url.URL{Scheme: "https", Host: opts.ClientAddr}
		cfg.ListenClientUrls = append(cfg.ListenClientUrls, u)
		cfg.AdvertiseClientUrls = append(cfg.AdvertiseClientUrls, u)
		cfg.ClientTLSInfo.CertFile, cfg.ClientTLSInfo.KeyFile = opts.PeerTLS.Cert, opts.PeerTLS.Key
		cfg.ClientTLSInfo.TrustedCAFile, cfg.ClientTLSInfo.ClientCertAuth = opts.PeerTLS.CA, true
		cfg.TlsMinVersion = "TLS1.3"
	}
	return nil
}
