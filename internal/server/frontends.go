package server

import (
	"cmp"
	"context"
	"net"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/server/frontend"
	curvefront "github.com/atollstore/atoll/internal/server/frontend/curve"
	filesfront "github.com/atollstore/atoll/internal/server/frontend/files"
	mimeifront "github.com/atollstore/atoll/internal/server/frontend/mimei"
	nbdfront "github.com/atollstore/atoll/internal/server/frontend/nbd"
	redisfront "github.com/atollstore/atoll/internal/server/frontend/redis"
	s3front "github.com/atollstore/atoll/internal/server/frontend/s3"
	"github.com/atollstore/atoll/internal/server/health"
)

// newFrontends returns the gateways in the order in which they start. The server keeps a field
// for those that it has to ask something: addresses, or the control API's calls on mounts.
func (s *Server) newFrontends() []frontend.Frontend {
	c := s.cfg
	s.nbd = nbdfront.New(nbdfront.Config{
		Volumes: s.exports,
		Addr:    s.nbdTCP(), Socket: s.nbdSocket(), Reach: s.nbdClientAddr, Login: listen.LoginOf(c.NBDAuth), TLSCert: c.TLSCert, TLSKey: c.TLSKey, TLSCA: c.TLSCA,
	})
	s.redis = redisfront.New(redisfront.Config{
		Addr: c.Redis, Optional: c.origins["redis"] == "default", Login: c.RedisAuth == "users", Host: c.redisHost(), Ports: c.RedisPorts,
		SentinelPort: c.RedisSentinelPort, Threads: s.opts.Machine.RedisThreads, NewPoller: s.opts.Machine.NewPoller,
	})
	s.files = filesfront.New(filesfront.Config{
		Dir: s.home.Path(), Demo: s.opts.Demo, Origins: c.WebDAVOrigins, Keys: s.keys, Holder: s.opts.MountHolder,
		Kernel: s.opts.Machine.Kernel, Hostname: s.opts.Machine.Hostname,
	})
	s.s3 = s3front.New(s3front.Config{Addr: c.S3, Domains: c.S3Domains, Keys: s.keys, Healthy: s.healthy})
	return []frontend.Frontend{
		s.nbd,
		s.redis,
		s.files,
		s.s3,
		mimeifront.New(mimeifront.Config{Origins: c.Origins}),
		curvefront.New(curvefront.Config{
			Policy: listen.PolicyFor(listen.LoginOf(c.CurveAuth), c.Listen), RootPassword: c.CurveRoot, AnySizes: c.CurveSizes == "any", PreciseOpen: c.CurveOpen, DefaultLimits: c.CurveLimit,
		}),
	}
}

// startFrontends starts the gateways. The HTTP routes that they add are served by serveAPI.
func (s *Server) startFrontends(ctx, _ context.Context) error {
	s.logins.Tokens = s.membership.RootTokens
	if s.cfg.PublicCert != "" {
		supplied, err := pki.LoadSupplied(s.cfg.PublicCert, s.cfg.PublicKey, s.log)
		if err != nil {
			return err
		}
		s.home.Identity.Supply(supplied)
	}
	listeners := listen.NewSet(listen.Options{Net: s.self.Net, Members: s.members, TLS: listen.AllowTLS12(s.home.Identity.OpenTLS()), MaxConnections: s.cfg.MaxConnections, Memory: s.memory, Log: s.log})
	s.onStop(listeners.Close)
	s.env = &frontend.Env{
		Router: s.router, Auth: s.logins, Listen: listeners, Memory: s.memory, Control: s.control.Control, Media: s.volumes, Catalog: s.cat,
		Events: s.events, Identity: s.home.Identity, Session: s.session, Route: func(m api.Mount) { s.routes = append(s.routes, m) },
		Gateway: s.cfg.has("gateway"), Version: s.opts.Version, Group: &s.wg, Log: s.log, Registry: s.reg,
	}
	s.startReplicaReads(s.env)
	for _, f := range s.frontends {
		if err := f.Start(ctx, s.env); err != nil {
			return err
		}
		s.onStop(f.Close)
		if d, ok := f.(frontend.Drainer); ok {
			s.drainers = append(s.drainers, d)
		}
	}
	return nil
}

// openGateways lists the gateways at which the operator has turned logins off.
func (s *Server) openGateways() (open []health.OpenGateway) {
	if listen.LoginOf(s.cfg.CurveAuth) == listen.LoginNever {
		open = append(open, health.OpenGateway{Name: "Curve", Addr: s.cfg.Listen, Flag: "--curve-auth strict"})
	}
	if addr := s.nbd.Addr(); addr != "" && listen.LoginOf(s.cfg.NBDAuth) == listen.LoginNever && s.cfg.TLSCA == "" {
		open = append(open, health.OpenGateway{Name: "NBD", Addr: addr, Flag: "--nbd-auth users"})
	}
	return open
}

// redisHost returns the host that Sentinel clients are given for this server.
func (c *Config) redisHost() string {
	return cmp.Or(c.RedisAdvertise, redisfront.ClientHost(c.advertised(c.Redis), c.Listen, c.Advertise))
}

// advertised replaces a wildcard host with client-advertise, if that is set.
func (c *Config) advertised(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	wildcard := err == nil && (host == "" || net.ParseIP(host).IsUnspecified())
	if !wildcard || c.ClientAdvertise == "" {
		return addr
	}
	return net.JoinHostPort(c.ClientAdvertise, port)
}

// nbdClientAddr returns NBD's address for clients. It takes the host from the settings, as the certificate does.
func (s *Server) nbdClientAddr(bound string) string {
	host, _, _ := net.SplitHostPort(s.self.ClientAddr(s.cfg.NBD))
	_, port, err := net.SplitHostPort(bound)
	if host == "" || err != nil {
		return bound
	}
	return net.JoinHostPort(host, port)
}

func (s *Server) nbdSocket() string {
	if s.cfg.NBDSocket != "" {
		return s.cfg.NBDSocket
	}
	return s.home.Path("nbd.sock")
}
