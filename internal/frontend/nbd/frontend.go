package nbd

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/auth"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/frontend"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/listen"
)

// ALPN names the NBD gateway among servers.
const ALPN = "atoll-nbd/1"

// Config are the settings of the NBD gateway.
type Config struct {
	Addr, Socket           string                   // on TCP, empty for none; and the Unix socket
	Reach                  func(addr string) string // tells how others reach an address of this server
	Login                  listen.Login             // whether clients on TCP must be users or have keys
	TLSCert, TLSKey, TLSCA string                   // files instead of the cluster's
}

// Frontend serves volumes over NBD.
type Frontend struct {
	cfg       Config
	followers *followers
	watchers  sync.WaitGroup // of attachments' connections

	// Set by Start.
	env     *frontend.Env
	nbd     *nbd.Server
	policy  listen.Policy // of clients on TCP
	nbdAddr string
	started atomic.Bool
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
func (s *Frontend) FollowerOf(id atoll.MediumID) *Follower {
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
