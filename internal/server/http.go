package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/web"
)

// serveAPI opens the control API.
func (s *Server) serveAPI(context.Context, context.Context) error {
	o := api.Options{Services: s.control.Services, Faults: s.opts.Faults, Logins: s.logins, Rights: s.control.Gate, Auditor: s.control.Auditor,
		Monitor: s.monitor, Healthy: s.healthy, Token: s.home.Token, Mounts: s.routes, Console: web.Handler(),
		Metrics: health.MetricsHandler(s.reg, listen.PolicyFor(s.cfg.PrivateMetrics, s.cfg.Listen))}
	o.Cluster, o.PeerGrant = s.cluster.ID.String(), s.membership.RootTokens.TokenGrant
	o.SignOn = s.signOn
	o.TLS = listen.PolicyFor(listen.LoginUnlessTrusted, s.cfg.Listen).TLS
	tcp, unix := api.NewHandlers(o)
	listings := api.NewListings(s.memory.Share(budget.HTTP))
	tcp, unix = listings.Handler(tcp), listings.Handler(unix)
	l, err := s.env.Listen.Public(s.cfg.Listen, listen.HTTP)
	if err != nil {
		return api.WithHint(fmt.Errorf("api: %w", err), "is another server running? --listen HOST:PORT chooses another address")
	}
	s.apiAddr = l.Addr().String()
	s.serveHTTP(l, l.LimitRequests(tcp, api.IsControl))
	sockets := []string{s.Socket()}
	if err := os.MkdirAll(api.RuntimeDir(), 0o700); err == nil && api.CheckPrivate(api.RuntimeDir()) == nil {
		sockets = append(sockets, api.DefaultSocket())
	}
	for i, path := range sockets {
		l, err := s.env.Listen.Public("unix:"+path, listen.Raw)
		if err != nil && i > 0 {
			s.log.Info("default socket is in use by another server; use the socket in this server's data directory", "socket", path, "own", s.Socket())
			continue
		}
		if err != nil {
			return fmt.Errorf("api: %w", err)
		}
		s.serveHTTP(l, unix)
	}
	return nil
}

// serveHTTP serves h on l until Stop.
func (s *Server) serveHTTP(l *listen.Listener, h http.Handler) {
	srv := &http.Server{
		Handler: api.ContinueWithoutBody(h), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10, MaxHeaderValueCount: 64 << 10,
		ConnState: l.ConnState, ConnContext: l.ConnContext, ErrorLog: listen.NewHTTPLog(s.log),
	}
	s.https = append(s.https, srv)
	s.wg.Go(func() {
		if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			s.fail(fmt.Errorf("serve api on %v: %w", l.Addr(), err))
		}
	})
	s.onStop(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := srv.Shutdown(ctx); err != nil {
			return srv.Close()
		}
		return nil
	})
}
