package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/host"
	"github.com/atollstore/atoll/internal/pki"
	"github.com/atollstore/atoll/web"
)

// serveNBD opens the NBD gateway on TCP and a Unix socket, and serves what the gateways of
// others relay.
func (s *Server) serveNBD(ctx, _ context.Context) error {
	o := nbd.Options{PlainUnix: true, DrainTimeout: 3 * time.Second, Log: s.log, Metrics: s.metrics.nbd,
		MaxBytes: max(32<<20, s.cfg.Memory/16), Exports: door{s.volumes, true}}
	if s.cfg.has("gateway") {
		if err := s.listenNBD(ctx, &o); err != nil {
			return err
		}
	}
	o.Listeners = append(o.Listeners, s.members.nbd)
	s.nbd = nbd.Serve(o)
	s.onStop(func() error {
		defer s.followers.end()
		defer time.AfterFunc(o.DrainTimeout, s.followers.end).Stop() // what another server does not answer
		return s.nbd.Close()
	})
	return nil
}

// listenNBD opens the addresses of the NBD gateway.
func (s *Server) listenNBD(ctx context.Context, o *nbd.Options) error {
	listeners, err := nbd.InheritedListeners()
	if err != nil {
		return err
	}
	listen := func(addr string) error {
		l, err := host.TCP{}.Listen(addr)
		if err != nil {
			for _, open := range listeners {
				err = errors.Join(err, open.Close())
			}
			return api.WithHint(fmt.Errorf("nbd: %w", err), "is another server running? --nbd HOST:PORT chooses another address, --nbd none does without")
		}
		listeners = append(listeners, l)
		return nil
	}
	if len(listeners) == 0 && s.nbdTCP() != "" {
		if err := listen(s.nbdTCP()); err != nil {
			return err
		}
		s.nbdAddr = listeners[0].Addr().String()
	}
	if err := listen("unix:" + s.nbdSocket()); err != nil {
		return err
	}
	o.Listeners = listeners
	if err := s.guardNBD(ctx, o); err != nil {
		for _, l := range listeners {
			err = errors.Join(err, l.Close())
		}
		return err
	}
	return nil
}

// guardNBD decides who is let in over TCP, and how. What can be reached from other
// machines is never served in plain text, nor to just anyone.
func (s *Server) guardNBD(ctx context.Context, o *nbd.Options) error {
	open := slices.ContainsFunc(o.Listeners, func(l net.Listener) bool { return exposed(l.Addr()) })
	own, err := pki.ServerFiles(s.cfg.TLSCert, s.cfg.TLSKey, s.cfg.TLSCA)
	if err != nil {
		return err
	}
	s.nbdTLS = open || s.cfg.TLSCert != ""
	s.nbdUsers = s.cfg.NBDAuth == "users" || s.cfg.NBDAuth == "" && open
	o.Exports = door{s.volumes, s.nbdUsers}
	if s.nbdTLS {
		o.TLSMode = nbd.TLSRequired
	}
	if !s.nbdUsers {
		if s.nbdTLS && (s.cfg.TLSCert == "" || open && own.ClientCAs == nil) {
			return fmt.Errorf("nbd can be reached from other machines: with nbd-auth = open that needs --nbd-tls-cert, --nbd-tls-key and --nbd-tls-ca: %w", atoll.ErrDenied)
		}
		if s.nbdTLS {
			o.TLS = own
		}
		return nil
	}
	if !s.nbdTLS {
		o.TLSMode = nbd.TLSAllowed // for those who show a certificate
	}
	o.TLS = s.home.identity.GatewayTLS(own)
	return s.keys.load(ctx, s.cat)
}

func (s *Server) nbdSocket() string {
	if s.cfg.NBDSocket != "" {
		return s.cfg.NBDSocket
	}
	return s.home.path("nbd.sock")
}

// serveAPI opens the control API.
func (s *Server) serveAPI(context.Context, context.Context) error {
	b := &backend{s: s}
	o := api.Options{Backend: b, Token: s.home.token, Log: s.log, Mounts: s.mounts(b), Console: web.Handler(),
		Metrics: promhttp.HandlerFor(s.reg, promhttp.HandlerOpts{})}
	if s.opts.Faults {
		o.Demo = b
	}
	tcp, unix := api.NewHandlers(o)
	l, err := host.TCP{}.Listen(s.cfg.Listen)
	if err != nil {
		return api.WithHint(fmt.Errorf("api: %w", err), "is another server running? --listen HOST:PORT chooses another address")
	}
	s.apiAddr = l.Addr().String()
	s.serveHTTP(newMixedListener(l, s.home.identity.OpenTLS(), loopback(s.cfg.Listen)), tcp)
	sockets := []string{s.Socket()}
	if err := os.MkdirAll(api.RuntimeDir(), 0o700); err == nil && api.CheckPrivate(api.RuntimeDir()) == nil {
		sockets = append(sockets, api.DefaultSocket())
	}
	for i, path := range sockets {
		l, err := host.TCP{}.Listen("unix:" + path)
		if err != nil && i > 0 {
			s.log.Info("default socket is taken by another server; this one is reached by its own", "socket", path, "own", s.Socket())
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
func (s *Server) serveHTTP(l net.Listener, h http.Handler) {
	srv := &http.Server{
		Handler: h, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10,
		ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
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
