package nbd

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// ALPN names the NBD gateway among servers.
const ALPN = "atoll-nbd/1"

// Volumes is the part of export.Service that the frontend uses. It has no way to open a volume.
type Volumes interface {
	SetNBD(*nbd.Server)
	List(ctx context.Context, seen func(catalog.Medium) bool) ([]nbd.ExportInfo, error)
	Stat(ctx context.Context, name string) (nbd.Info, error)
	nbd.ContextLister
}

// Config holds the settings of the NBD gateway.
type Config struct {
	Volumes                Volumes
	Addr, Socket           string                   // Addr is the TCP address, or empty. Socket is the Unix socket.
	Reach                  func(addr string) string // Reach returns the address by which others reach addr.
	Login                  listen.Login             // Login says whether TCP clients must be users or have keys.
	TLSCert, TLSKey, TLSCA string                   // These files replace the cluster's certificates.
}

// Frontend serves volumes over NBD.
type Frontend struct {
	cfg       Config
	followers *followers
	watchers  sync.WaitGroup // Each watcher closes one connection when another ends, or runs removeOrphanRecords.

	// Start sets the following fields.
	env     *frontend.Env
	nbd     *nbd.Server
	policy  listen.Policy // The policy applies to TCP clients.
	nbdAddr string
	started atomic.Bool

	replicaBytes prometheus.Counter
}

var _ frontend.Frontend = (*Frontend)(nil)

// New returns a gateway that does not listen yet.
func New(cfg Config) *Frontend {
	s := &Frontend{cfg: cfg}
	s.followers = newFollowers(s)
	return s
}

// Addr returns the TCP address that is served, empty for none.
func (s *Frontend) Addr() string { return s.nbdAddr }

// FollowerOf returns the device that clients of a volume's working state have here, nil if
// there are none.
func (s *Frontend) FollowerOf(id atoll.MediumID) *FailoverDevice {
	s.followers.mu.Lock()
	defer s.followers.mu.Unlock()
	return s.followers.mu.by[id.String()]
}

// URLs lists how to reach an export of a volume over NBD, the quickest first. With
// keys, the addresses open it for whoever has them.
func (s *Frontend) URLs(r catalog.Medium, export string, keys bool) []string {
	if !s.started.Load() || !s.env.Gateway {
		return nil
	}
	out := []string{nbd.Address{Network: "unix", Addr: s.cfg.Socket, Export: export}.String()}
	if s.nbdAddr == "" {
		return out
	}
	if s.policy.Login && keys && !strings.Contains(export, "@@") {
		export += "@@" + s.env.Auth.Keys.Issue(r, time.Now().Add(auth.KeyLife))
	}
	return append(out, nbd.Address{Network: "tcp", Addr: s.cfg.Reach(s.nbdAddr), TLS: s.policy.TLS, Export: export}.String())
}
