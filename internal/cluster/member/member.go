package member

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

const (
	RecordFile     = "member.json"
	CredentialFile = "credential"
	KeysDir        = "keys"
	etcdTrust      = "ca.crt" // in KeysDir: whom etcd trusts since its start
	caDir          = "ca"
	SessionFile    = "session"
	EtcdDir        = "etcd"
	RecordVersion  = 1
)

// Record is what a data directory says of itself: member.json.
type Record struct {
	Version int        `json:"version"`
	Cluster atoll.UUID `json:"cluster"`
	Member  string     `json:"member"`
	// Members are addresses where the catalog can be reached, for a server
	// without the controller role.
	Members []string `json:"members,omitempty"`
	// Etcd is the initial cluster of etcd members, for a controller that joined.
	Etcd string `json:"etcd,omitempty"`
	// Controller says whether the server is one, since it took or left that office;
	// nil: as the configuration has it, if the server keeps the CA.
	Controller *bool `json:"controller,omitempty"`
	// Served: the catalog has had the cluster's record since this server began. An empty
	// one is not its cluster's, but what is left when that was lost.
	Served bool `json:"served,omitempty"`
	// Rejoining says that the etcd member is being replaced by an empty one.
	Rejoining bool `json:"rejoining,omitempty"`
	// Generation is that of the catalog which this server last used (catalog.Generation).
	Generation int64 `json:"generation,omitempty"`
	// Disks were added while the server ran, beside those of the configuration.
	Disks []string `json:"disks,omitempty"`
	// Former are the hashes of the authorities that the cluster had before.
	Former  []string  `json:"former,omitempty"`
	Created time.Time `json:"created"`
}

// Home is an opened data directory.
type Home struct {
	dir      string
	now      func() time.Time
	lock     io.Closer
	used     bool // it was there before this start
	Identity *pki.Identity
	ca       atomic.Pointer[pki.CA] // nil unless this server keeps the cluster's authority
	Next     atomic.Pointer[pki.CA] // the one that is to take its place
	Token    string                 // the API's credential: "atoll1:<CA hash>:<secret>"
	run      string                 // directory of sockets that nobody else may enter

	backingUp sync.Mutex // gives the partial backup file one writer

	mu  sync.Mutex // guards changes of rec after the start, and its file
	rec Record
}

// Authority returns the cluster's authority, nil if this server does not keep it.
func (h *Home) Authority() *pki.CA { return h.ca.Load() }

// Controls reports whether this server is a controller with an embedded etcd.
func (h *Home) Controls(cfg *Config) bool {
	if h.rec.Controller != nil {
		return *h.rec.Controller
	}
	// One that joined without the role has no CA, and an etcd of its own would be empty.
	return cfg.has(ControllerRole) && h.Authority() != nil
}

// known lists where controllers may be reached: those that were known last, and the
// first servers that the configuration names, unless it begins with a known one.
func (h *Home) known(cfg *Config) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := slices.Clone(h.rec.Members)
	seeds := cfg.seeds(1)
	if len(seeds) > 0 && !slices.Contains(out, seeds[0]) {
		seeds = seeds[:min(len(seeds), maxMembers)]
		out = append(out, slices.DeleteFunc(seeds, func(addr string) bool { return slices.Contains(out, addr) })...)
	}
	return out
}

// takeOffice notes that this server is a controller, with the authority, whose
// etcd joins that of others.
func (h *Home) takeOffice(ca *pki.CA, initial string) error {
	if err := errors.Join(os.RemoveAll(h.Path(EtcdDir)), os.RemoveAll(h.Path(caDir))); err != nil {
		return err
	}
	if err := ca.Save(h.Path(caDir)); err != nil {
		return err
	}
	h.ca.Store(ca)
	return h.change(func(r *Record) {
		yes := true
		r.Controller, r.Etcd, r.Rejoining = &yes, initial, false
	})
}

// leaveOffice notes that it is none, and forgets what only controllers keep.
func (h *Home) leaveOffice(members []string) error {
	if err := h.noteLeft(members); err != nil {
		return err
	}
	return h.dropControllerFiles()
}

// noteLeft records that this server is no controller, and where the controllers are.
func (h *Home) noteLeft(members []string) error {
	return h.change(func(r *Record) {
		no := false
		r.Controller, r.Etcd, r.Members, r.Rejoining = &no, "", members, false
	})
}

// dropControllerFiles removes the CA's keys and etcd's data.
func (h *Home) dropControllerFiles() error {
	h.ca.Store(nil)
	h.Next.Store(nil)
	return errors.Join(os.RemoveAll(h.Path(nextDir)), os.RemoveAll(h.Path(caDir)), os.RemoveAll(h.Path(EtcdDir)))
}

// change changes the record and its file.
func (h *Home) change(fn func(*Record)) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	fn(&h.rec)
	return h.Save()
}

// OpenHome opens the data directory: a used one, a new one for a new cluster, or
// one that joins the cluster that the configuration names. It holds the
// directory's lock until close.
func OpenHome(ctx context.Context, cfg *Config) (h *Home, err error) {
	if h, err = lockHome(cfg); err != nil {
		return nil, err
	}
	lock := h.lock
	defer func() {
		if err != nil {
			err = errors.Join(err, lock.Close())
		}
	}()
	text, err := os.ReadFile(h.Path(RecordFile))
	switch {
	case err == nil:
		h.used = true
		if err = h.load(cfg, text); err == nil {
			err = h.sameCluster(cfg)
		}
	case os.IsNotExist(err) && cfg.Discover != nil:
		err = h.discover(ctx, cfg)
	case os.IsNotExist(err) && cfg.Join != "":
		err = h.join(ctx, cfg)
	case os.IsNotExist(err):
		if err = cfg.requireBlankDisks(ctx); err == nil {
			err = h.found(cfg)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", cfg.Data, err)
	}
	if err := h.makeRun(); err != nil {
		return nil, err
	}
	return h, errors.Join(h.loadRevoked(), h.loadCredential())
}

// lockHome makes the data directory if need be, and locks it.
func lockHome(cfg *Config) (*Home, error) {
	if err := host.MkdirDurably(cfg.Data); err != nil {
		return nil, fmt.Errorf("data directory %s: %v: %w", cfg.Data, err, atoll.ErrInvalid)
	}
	fs, err := host.OpenDir(cfg.Data)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", cfg.Data, err)
	}
	lock, err := fs.Lock("lock")
	if err != nil {
		return nil, api.WithHint(fmt.Errorf("data directory %s: %w", cfg.Data, err),
			"another server uses it; stop that one, or choose another directory with --data")
	}
	return &Home{dir: cfg.Data, lock: lock, now: cfg.now}, nil
}

// makeRun makes the directory of private sockets: in the data directory, or,
// since the paths of sockets are short, in the system's temporary one.
func (h *Home) makeRun() (err error) {
	h.run = h.Path("run")
	if len(h.run) <= 80 {
		return os.MkdirAll(h.run, 0o700)
	}
	h.run, err = os.MkdirTemp("", "atoll-run-")
	return err
}

// socket returns the path of a private socket.
func (h *Home) socket(name string) string { return filepath.Join(h.run, name) }

// Path returns the path of a file in the data directory.
func (h *Home) Path(parts ...string) string {
	return filepath.Join(append([]string{h.dir}, parts...)...)
}

// Close unlocks the directory.
func (h *Home) Close() error {
	var err error
	if h.run != "" && h.run != h.Path("run") {
		err = os.RemoveAll(h.run)
	}
	return errors.Join(err, h.lock.Close())
}

// load opens a directory that was used before.
func (h *Home) load(cfg *Config, text []byte) error {
	if err := json.Unmarshal(text, &h.rec); err != nil {
		return fmt.Errorf("read %s: %v: %w", RecordFile, err, atoll.ErrCorrupt)
	}
	if h.rec.Version != RecordVersion {
		return fmt.Errorf("%s has format %d, this program supports %d; use a newer atoll: %w", RecordFile, h.rec.Version, RecordVersion, atoll.ErrVersion)
	}
	m, err := pki.LoadMember(h.Path(KeysDir))
	if err != nil {
		return err
	}
	if m.Cluster() != h.rec.Cluster {
		return fmt.Errorf("its keys belong to cluster %v, its record to %v: %w", m.Cluster(), h.rec.Cluster, atoll.ErrIdentity)
	}
	h.Identity = pki.NewIdentity(m, h.now)
	if err := h.loadAuthorities(); err != nil {
		return err
	}
	return h.renew(cfg, m)
}

// renew makes a new certificate when the old one has little time left or does not
// name the server as it is reached now, and the authority is here.
func (h *Home) renew(cfg *Config, m *pki.Member) error {
	if h.Authority() == nil || !m.Due(cfg.now()) && m.Names(cfg.names()) {
		return nil
	}
	fresh, err := h.Authority().IssueMember(pki.Grant{Member: m.ID(), Roles: m.Roles(), Hosts: cfg.names()}, cfg.now())
	if err == nil {
		fresh, err = fresh.Trusting(m.CAPEM())
	}
	if err != nil {
		return err
	}
	if err := fresh.Save(h.Path(KeysDir)); err != nil {
		return err
	}
	return h.Identity.Replace(fresh)
}

// found makes a new cluster.
func (h *Home) found(cfg *Config) error {
	if !cfg.has("controller") {
		return api.WithHint(fmt.Errorf("it is new, and a server without the controller role cannot create a cluster: %w", atoll.ErrInvalid),
			"name a cluster with --join and --token, or add the role")
	}
	var cluster atoll.UUID
	rand.Read(cluster[:])
	ca, err := pki.NewCA(cluster, cfg.now())
	if err != nil {
		return err
	}
	// The record is written last, so that a start that was cut short is repeated
	// from the beginning.
	if err := os.RemoveAll(h.Path(caDir)); err != nil {
		return err
	}
	if err := h.become(ca, newMemberID(), cfg.Roles, cfg.names()); err != nil {
		return err
	}
	return h.Save()
}

// become gives the directory an identity in the cluster of an authority, which it
// keeps. The record is not written yet.
func (h *Home) become(ca *pki.CA, id string, roles, hosts []string) error {
	now := h.now()
	m, err := ca.IssueMember(pki.Grant{Member: id, Roles: roles, Hosts: hosts}, now)
	if err != nil {
		return err
	}
	if err := ca.Save(h.Path(caDir)); err != nil {
		return err
	}
	if err := m.Save(h.Path(KeysDir)); err != nil {
		return err
	}
	h.ca.Store(ca)
	h.Identity = pki.NewIdentity(m, h.now)
	h.rec = Record{Version: RecordVersion, Cluster: ca.Cluster(), Member: id, Created: now.UTC()}
	return nil
}

// join asks a member of a cluster for admission with the token.
func (h *Home) join(ctx context.Context, cfg *Config) error {
	tok, err := pki.ParseToken(cfg.Token)
	if err != nil {
		return err
	}
	req, err := pki.NewRequest()
	if err != nil {
		return err
	}
	c, err := newAPIClient(cfg.Net, cfg.Join, pki.PinnedTLS(tok.CAHash, cfg.now))
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	peer := ""
	if cfg.has(ControllerRole) && len(cfg.Etcd) == 0 {
		peer = peerURL(cfg)
	}
	resp, err := c.Cluster.Join(ctx, &atollv1.JoinRequest{
		Token: cfg.Token, Csr: req.PEM(), Roles: cfg.Roles, PeerUrl: peer, Name: cfg.Host, Hosts: cfg.names(),
	})
	if err != nil {
		return fmt.Errorf("join the cluster at %s: %w", cfg.Join, err)
	}
	m, err := req.Accept(resp.Certificate, resp.Ca, tok.CAHash)
	if err != nil {
		return err
	}
	if err := m.Save(h.Path(KeysDir)); err != nil {
		return err
	}
	h.Identity = pki.NewIdentity(m, h.now)
	h.rec = Record{Version: RecordVersion, Cluster: m.Cluster(), Member: m.ID(),
		Members: resp.Members, Etcd: resp.InitialCluster, Created: time.Now().UTC()}
	if peer != "" {
		// What a controller needs comes with the answer; without it there are enough.
		is := resp.InitialCluster != ""
		h.rec.Controller = &is
		if is {
			ca, err := pki.ParseCA(resp.Ca, resp.CaKey)
			if err != nil {
				return fmt.Errorf("install the cluster's CA: %w", err)
			}
			if err := errors.Join(os.RemoveAll(h.Path(caDir)), ca.Save(h.Path(caDir))); err != nil {
				return err
			}
			h.ca.Store(ca)
		}
	}
	return h.Save()
}

// Save writes member.json, durably.
func (h *Home) Save() error {
	b, err := json.MarshalIndent(h.rec, "", "  ")
	if err != nil {
		return err
	}
	return host.WriteFile(h.Path(RecordFile), append(b, '\n'))
}

// loadCredential reads the API's credential, or makes one.
func (h *Home) loadCredential() error {
	text, err := os.ReadFile(h.Path(CredentialFile))
	if os.IsNotExist(err) {
		var secret [24]byte
		rand.Read(secret[:])
		text = []byte("atoll1:" + h.Identity.Member().CAHash() + ":" + hex.EncodeToString(secret[:]) + "\n")
		err = host.WriteFile(h.Path(CredentialFile), text)
	}
	if err != nil {
		return fmt.Errorf("credential: %w", err)
	}
	h.Token = strings.TrimSpace(string(text))
	return nil
}

func newMemberID() string {
	var b [8]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}

// names are the names and addresses in a server's certificate. Members check each other
// by identity; clients of NBD and of the API look at these.
func (c *Config) names() []string {
	hosts := []string{"127.0.0.1", "::1", "localhost"}
	add := func(h string) {
		if ip := net.ParseIP(h); h != "" && (ip == nil || !ip.IsUnspecified()) && !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
	}
	name, _ := os.Hostname() // A machine without a valid name, such as the kernel's "(none)", needs none in its certificate.
	if name = cmp.Or(c.Hostname, name); pki.HostFault(name) == "" {
		add(name)
	}
	for _, name := range c.clientNames() {
		add(name)
	}
	return hosts
}

// requiredNames are those of names for which a certificate is renewed early.
func (c *Config) requiredNames() []string {
	return slices.DeleteFunc(c.names(), func(h string) bool { return !slices.Contains(c.clientNames(), h) })
}

// clientNames are the names that the settings give to clients. Some may be empty.
func (c *Config) clientNames() []string {
	apiHost, _, _ := net.SplitHostPort(c.Listen)
	nbdHost, _, _ := net.SplitHostPort(c.NBD) // "none" has no host.
	return slices.Concat([]string{c.Advertise, c.ClientAdvertise, c.RedisHost, c.S3Host}, c.SharedNames, c.S3Domains, []string{apiHost, nbdHost})
}

// wildcards are the names of buckets as hosts.
func (c *Config) wildcards() (names []string) {
	for _, domain := range c.S3Domains {
		if pki.IsWildcard("*." + domain) {
			names = append(names, "*."+domain)
		}
	}
	return names
}

// peerURL is where this server's etcd member listens for its peers.
func peerURL(cfg *Config) string { return "https://" + cfg.Reach(listen.PortAfter(cfg.Listen, 2)) }

// sameCluster refuses a data directory of another cluster than the one that the
// token was made for: the directory would win without a word.
func (h *Home) sameCluster(cfg *Config) error {
	if cfg.Token == "" {
		return nil
	}
	tok, err := pki.ParseToken(cfg.Token)
	if err != nil {
		return nil //nolint:nilerr // the token was used up when the directory joined
	}
	if tok.CAHash != h.Identity.Member().CAHash() && !slices.Contains(h.rec.Former, tok.CAHash) {
		return api.WithHint(fmt.Errorf("it already belongs to cluster %v, and the token is for another: %w", h.rec.Cluster, atoll.ErrIdentity),
			"pass an empty directory with --data to join that cluster, or omit --join and --token")
	}
	return nil
}
