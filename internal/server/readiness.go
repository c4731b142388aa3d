package server

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// balancerNotice is how long a server with a shared name goes on serving after /healthz has begun to
// report its stop. The load balancer moves NBD clients meanwhile, which would otherwise be disconnected or get ESHUTDOWN.
const balancerNotice = 3 * time.Second

// healthy returns nil when the server can serve.
func (s *Server) healthy() error {
	if reason := s.unready(); reason != "" {
		return fmt.Errorf("%s: %w", reason, atoll.ErrUnavailable)
	}
	return s.monitor.Healthy()
}

// unready returns why clients should use another server, or "".
func (s *Server) unready() string {
	select {
	case <-s.stopping:
		return "this server is stopping"
	default:
	}
	switch {
	case !s.ready.Load():
		return "this server is starting"
	case !s.home.Identity.Member().Names(s.cfg.SharedNames):
		return "this server is waiting for a certificate with its shared names"
	case s.cat.State().Links().CutOff(s.session().ID()):
		return "this server is cut off from most other servers or nodes"
	}
	return ""
}

// awaitBalancer waits for the rest of balancerNotice, if the clients can go to another server.
func (s *Server) awaitBalancer(stopBegan time.Time) {
	if others, _ := s.router.Servers(); s.ready.Load() && len(s.cfg.SharedNames) > 0 && len(others) > 0 {
		<-time.After(time.Until(stopBegan.Add(balancerNotice)))
	}
}
