package nbd

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// maxConnections bounds the clients whatever the server allows: each may have many requests
// under way.
const maxConnections = 1024

// Start opens the NBD gateway on TCP and a Unix socket, and serves what other servers forward.
func (s *Frontend) Start(ctx context.Context, env *frontend.Env) error {
	s.env = env
	o := nbd.Options{
		PlainUnix: true, DrainTimeout: nbdDrain, OpenTimeout: await.Limit, MaxConnections: min(maxConnections, env.Listen.MaxConnections()), Memory: env.Memory,
		Exports: exports{s}, Log: env.Log, Metrics: nbd.NewMetrics(env.Registry), ConnContext: listen.WithPeer,
	}
	if env.Gateway {
		if err := s.listenNBD(&o); err != nil {
			return err
		}
		if err := s.guardNBD(ctx, &o); err != nil {
			return err
		}
	}
	s.replicaBytes = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "atoll_nbd_replica_read_bytes_total", Help: "Bytes that the gateway read from replicas itself instead of through a remote primary.",
	})
	env.Registry.MustRegister(s.replicaBytes)
	o.Listeners = append(o.Listeners, env.Listen.Peer(ALPN))
	s.nbd = nbd.Serve(o)
	env.Listen.HandlePeers(drainALPN, s.followers.serveDrain)
	s.watchers.Go(s.followers.removeOrphanRecords)
	s.cfg.Volumes.SetNBD(s.nbd)
	s.started.Store(true)
	return nil
}

// nbdDrain is how long requests that are in flight may take during Close.
const nbdDrain = 3 * time.Second

// Close implements frontend.Frontend.
func (s *Frontend) Close() error {
	s.followers.stopping.Store(true)
	defer s.watchers.Wait()
	defer s.followers.end()
	defer time.AfterFunc(nbdDrain, s.followers.end).Stop() // This cancels calls that another server does not answer.
	return s.nbd.Close()
}

// listenNBD opens the addresses of the NBD gateway.
func (s *Frontend) listenNBD(o *nbd.Options) error {
	inherited, err := nbd.InheritedListeners()
	if err != nil {
		return err
	}
	for _, socket := range inherited {
		o.Listeners = append(o.Listeners, s.env.Listen.Adopt(socket, listen.Raw))
	}
	open := func(addr string) error {
		l, err := s.env.Listen.Public(addr, listen.Raw)
		if err != nil {
			return api.WithHint(fmt.Errorf("nbd: %w", err), "is another server running? --nbd HOST:PORT chooses another address, --nbd none disables NBD on TCP")
		}
		o.Listeners = append(o.Listeners, l)
		return nil
	}
	if len(inherited) == 0 && s.cfg.Addr != "" {
		if err := open(s.cfg.Addr); err != nil {
			return err
		}
		s.nbdAddr = o.Listeners[0].Addr().String()
	}
	return open("unix:" + s.cfg.Socket)
}

// guardNBD applies the policy of the addresses that are listened on. Where that asks for TLS
// and the operator has turned the login off, client certificates must keep strangers out.
func (s *Frontend) guardNBD(ctx context.Context, o *nbd.Options) error {
	var addrs []string
	for _, l := range o.Listeners {
		if l.Addr().Network() != "unix" { // Clients on a Unix socket are trusted.
			addrs = append(addrs, l.Addr().String())
		}
	}
	s.policy = listen.PolicyFor(s.cfg.Login, addrs...)
	own, err := pki.ServerFiles("", "", s.cfg.TLSCA)
	if err != nil {
		return err
	}
	if s.cfg.TLSCert != "" {
		supplied, err := pki.LoadSupplied(s.cfg.TLSCert, s.cfg.TLSKey, s.env.Log)
		if err != nil {
			return err
		}
		own.GetCertificate = supplied.GetCertificate
	}
	lacksCertificates := s.cfg.TLSCert == "" || own.ClientCAs == nil
	if s.policy.TLS && !s.policy.Login && lacksCertificates {
		return fmt.Errorf("nbd is reachable from other machines: nbd-auth = open then requires --nbd-tls-cert, --nbd-tls-key and --nbd-tls-ca: %w", atoll.ErrDenied)
	}
	s.policy.TLS = s.policy.TLS || s.cfg.TLSCert != ""
	s.policy.Open = s.policy.Open || !s.policy.Login && !lacksCertificates // The operator's CA decides who gets in.
	if s.policy.TLS {
		o.TLSMode, o.TLS = nbd.TLSRequired, own
	}
	if s.policy.Open {
		return nil
	}
	if !s.policy.TLS {
		o.TLSMode = nbd.TLSAllowed // Clients need TLS to present a certificate.
	}
	o.TLS = s.env.Identity.GatewayTLS(own)
	if !s.policy.Login {
		return nil
	}
	return s.env.Auth.Keys.Load(ctx, s.env.Catalog)
}
