package server

import (
	"context"
	"fmt"
	"syscall"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// checkPorts finds out before anything is started whether the server's ports can
// be had, so that the message names the setting to change.
func (s *Server) checkPorts(context.Context, context.Context) error {
	const hint = "is another server running? --listen HOST:PORT chooses another address; the next two ports are used too"
	addrs := []string{s.cfg.Listen, listen.PortAfter(s.cfg.Listen, 1)}
	if s.home.Controls(s.self) && len(s.cfg.Etcd) == 0 && !s.opts.Demo {
		addrs = append(addrs, listen.PortAfter(s.cfg.Listen, 2))
	}
	syscall.ForkLock.RLock() // A child that is forked during a probe would keep the port busy.
	defer syscall.ForkLock.RUnlock()
	for _, addr := range addrs {
		l, err := s.self.Net.Listen(addr)
		if err == nil {
			err = l.Close()
		}
		if err != nil {
			return api.WithHint(fmt.Errorf("setting listen = %q: %w", s.cfg.Listen, err), hint)
		}
	}
	return nil
}
