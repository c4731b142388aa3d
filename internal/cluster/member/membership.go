package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// Config is the part of a server's settings that concerns its place in the cluster.
// The fields mean what the settings of the same names do.
type Config struct {
	Data, Host             string
	Roles                  []string
	Listen, Advertise, NBD string
	RedisHost              string // RedisHost is how Redis clients reach the server.
	S3Host                 string // S3Host is the host of the address for S3 clients.
	ClientAdvertise        string
	Peers                  []string
	Join, Token            string
	SharedNames, S3Domains []string

	// Net reaches other servers. An embedded etcd and the tunnels to one always use the kernel's network.
	Net host.Net
	// Store, if not nil, takes the place of the external etcd.
	Store kv.KV
	// Hostname, if set, takes the place of the kernel's.
	Hostname string
	// Clock is the server's clock. Nil stands for the machine's.
	Clock *clock.Clock

	behindNAT bool // DetectNAT sets it.

	// Discover, if not nil, decides whether a new data directory creates a cluster or joins one.
	Discover func(ctx context.Context, create func() error, join JoinFunc) error
	// UsedDisk, if not nil, returns a disk of the settings that holds a node, or "".
	UsedDisk func(context.Context) string

	Etcd                      []string
	EtcdCA, EtcdCert, EtcdKey string
	EtcdUser, EtcdPassword    string
	EtcdPasswordFile          string
	EtcdQuota                 int64
	EtcdMaintain              bool
}

func (c *Config) now() time.Time { return clock.OrMachine(c.Clock).Now() }

func (c *Config) has(role string) bool { return slices.Contains(c.Roles, role) }

// Reach returns addr with the advertised host, at which other servers reach it.
func (c *Config) Reach(addr string) string {
	_, port, err := net.SplitHostPort(addr)
	if c.Advertise == "" || err != nil {
		return addr
	}
	return net.JoinHostPort(c.Advertise, port)
}

// Options are what a membership needs.
type Options struct {
	Config  *Config
	DataDir *Home
	Peers   *Peers
	Jobs    *periodic.Runner
	// Session returns the server's present session, Leads whether it is the elected controller.
	Session func() *catalog.Session
	Leads   func() bool
	// Note records an event.
	Note func(context.Context, catalog.Event)
	// Rekey is called when secrets that all servers share may have been replaced.
	Rekey func(context.Context) error
	// Fail is called when the server cannot go on.
	Fail func(error)
	// Group counts goroutines that end after CloseCatalog.
	Group   *sync.WaitGroup
	Log     *slog.Logger
	Metrics *catalog.Metrics

	Demo       bool          // Demo marks a throw-away cluster: etcd has no peers.
	Offline    bool          // The server serves nobody.
	Level      int           // Level is the newest format level of this program.
	EtcdQuota  int64         // EtcdQuota applies to the embedded etcd; 0 selects its default.
	RenewEvery time.Duration // RenewEvery is the interval between certificate checks; 0 means an hour.
}

// Membership is one server's part in a cluster: its connection to etcd, its role as a
// controller, and its certificate. It serves the calls of the API about these.
type Membership struct {
	// RootTokens may be used after OpenCatalog.
	RootTokens *RootTokens

	cfg         *Config
	opts        Options
	home        *Home
	peerClients *Peers
	etcdAccess  *etcdAccess
	session     func() *catalog.Session
	leads       func() bool
	note        func(context.Context, catalog.Event)
	fail        func(error)
	wg          *sync.WaitGroup
	log         *slog.Logger

	// The fields below are set during startup.
	cat          *catalog.Catalog
	cluster      catalog.Cluster
	members      *listen.Members
	stopPolling  func()
	stopFallback func()
}

// New returns a membership that has not reached etcd yet.
func New(o Options) *Membership {
	s := &Membership{
		cfg: o.Config, opts: o, home: o.DataDir, peerClients: o.Peers, etcdAccess: newEtcdAccess(), session: o.Session, leads: o.Leads,
		note: o.Note, fail: o.Fail, wg: o.Group, log: o.Log, stopPolling: func() {}, stopFallback: func() {},
	}
	s.RootTokens = &RootTokens{home: s.home, state: func() *catalog.State { return s.cat.State() }, by: map[string]tokenGrant{}}
	return s
}

// Catalog returns what OpenCatalog has loaded, and the cluster's record at that time.
func (s *Membership) Catalog() (*catalog.Catalog, catalog.Cluster) { return s.cat, s.cluster }

// CloseCatalog undoes OpenCatalog or ReachCatalog.
func (s *Membership) CloseCatalog() (err error) {
	if s.cat != nil {
		err = s.cat.Close()
	}
	s.stopFallback()
	s.stopPolling()
	return errors.Join(err, s.etcdAccess.close())
}

// ListenForMembers opens the port for other servers. The caller closes it.
func (s *Membership) ListenForMembers() (_ *listen.Members, err error) {
	socket := ""
	if s.etcdAccess.member() != nil {
		socket = s.home.socket("etcd.sock")
	}
	addr := listen.PortAfter(s.cfg.Listen, 1)
	if s.opts.Offline {
		addr = "127.0.0.1:0"
	}
	if s.members, err = listen.ForMembers(s.cfg.Net, addr, s.home.Identity, socket, s.log); err != nil {
		return nil, err
	}
	s.home.Identity.Revoke(revokedIn(s.cat.State()))
	return s.members, nil
}

// RoleChanged returns a channel that is closed when this server becomes a controller or
// stops being one.
func (s *Membership) RoleChanged() <-chan struct{} { return s.etcdAccess.changed() }

// KnownControllers lists where controllers were last seen.
func (s *Membership) KnownControllers() []string { return s.home.known(&Config{}) }

// Certificate returns this server's present certificate.
func (s *Membership) Certificate() *pki.Member { return s.home.Identity.Member() }

// SuppliedCertificate returns the operator's certificate for clients, or nil.
func (s *Membership) SuppliedCertificate() *pki.Supplied { return s.home.Identity.Supplied() }

// Etcd returns a client of etcd as this server reaches it now.
func (s *Membership) Etcd() *kv.Etcd { return s.etcdAccess.store() }

// ID returns the server's id in the cluster.
func (h *Home) ID() string { return h.rec.Member }

// AddedDisks lists the disks that were added while the server ran.
func (h *Home) AddedDisks() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.rec.Disks)
}

// ChangeDisks passes a copy of the list of added disks to fn, and durably stores the result.
func (h *Home) ChangeDisks(fn func([]string) []string) error {
	return h.change(func(r *Record) { r.Disks = fn(slices.Clone(r.Disks)) })
}

// PauseMaintenance keeps this server from maintaining etcd and from changing its role
// until resume is called.
func (s *Membership) PauseMaintenance(ctx context.Context) (resume func(), err error) {
	select {
	case s.etcdAccess.changing <- struct{}{}:
		return s.endChange, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("pause the maintenance of etcd: %w", atoll.ErrBusy)
	}
}
