package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/host"
	"github.com/atollstore/atoll/internal/medium/db"
)

// serveRedis opens the door for clients of Redis, and serves what the doors of others
// relay. On loopback clients are root without a password, as NBD's are; beyond it they
// speak TLS and log in.
func (s *Server) serveRedis(context.Context, context.Context) error {
	l, err := s.listenRedis()
	if err != nil {
		return err
	}
	o := resp.Options{Open: s.openForRedis, Trusted: catalog.Root, Version: s.opts.Version, Log: s.log}
	var conf *tls.Config
	if l != nil && !loopback(s.cfg.Redis) {
		conf, o.Login = s.home.identity.OpenTLS(), s.redisLogin
	}
	door, err := resp.New(o)
	if err != nil {
		if l != nil {
			err = errors.Join(err, l.Close())
		}
		return err
	}
	s.onStop(door.Close)
	serve := func(l net.Listener) {
		s.wg.Go(func() {
			if err := door.Serve(l, conf); err != nil && !errors.Is(err, net.ErrClosed) && !errors.Is(err, atoll.ErrClosed) {
				s.fail(fmt.Errorf("serve redis on %v: %w", l.Addr(), err))
			}
		})
	}
	serve(s.members.redis)
	if l != nil {
		s.redisAddr = l.Addr().String()
		serve(l)
	}
	return nil
}

// listenRedis listens for clients of Redis; nil if this server has no door for them.
func (s *Server) listenRedis() (net.Listener, error) {
	if !s.cfg.has("gateway") || s.cfg.Redis == "" || s.cfg.Redis == "none" {
		return nil, nil
	}
	l, err := host.TCP{}.Listen(s.cfg.Redis)
	if err != nil && s.cfg.origins["redis"] == "default" { // nobody asked for it
		s.log.Info("address for Redis's clients is taken, so this server has none; --redis HOST:PORT chooses another", "addr", s.cfg.Redis)
		return nil, nil
	}
	if err != nil {
		return nil, api.WithHint(fmt.Errorf("redis: %w", err), "is another server running? --redis HOST:PORT chooses another address, --redis none does without")
	}
	return l, nil
}

// RedisAddr returns the TCP address for clients of Redis, empty for none.
func (s *Server) RedisAddr() string { return s.redisAddr }

// trusted is the name of clients who give a password but no name, and of those that need not
// log in at servers of an older release: root.
const trusted = "default"

// redisLogin checks a password of one of Atoll's users.
func (s *Server) redisLogin(ctx context.Context, user, password string) (resp.User, error) {
	if user == trusted {
		user = catalog.Root
	}
	who, err := (&backend{s}).Login(ctx, user, password)
	return resp.User{Name: who.Name, Admin: who.Root}, err
}

// openForRedis opens a database for a user. The numbered ones of root are db0 to
// db15, those of others lie in a directory with the user's name.
func (s *Server) openForRedis(ctx context.Context, user, name string, create bool) (resp.Database, error) {
	var none resp.Database
	if user == trusted {
		user = catalog.Root
	}
	path, _, _ := strings.Cut(name, "@")
	if resp.Numbered(path) && user != catalog.Root {
		path, name = user+"/"+path, user+"/"+name
	}
	b := &backend{s}
	stay, err := s.visitDB(ctx, name)
	if create && errors.Is(err, atoll.ErrNotExist) && path == name {
		_, err = b.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: string(catalog.KindDB), Owner: user})
		if err == nil || errors.Is(err, atoll.ErrExist) {
			stay, err = s.visitDB(ctx, name)
		}
	}
	if err != nil {
		return none, err
	}
	if user != catalog.Root && stay.rec.Owner != user {
		if u, err := s.cat.User(ctx, user); err != nil || !u.Admin {
			stay.leave()
			return none, fmt.Errorf("database %q belongs to another user: %w", path, atoll.ErrDenied)
		}
	}
	d, ok := stay.tenant.(*db.DB)
	if !ok { // it could not be opened again after a restore
		defer stay.leave()
		return none, stay.tenant.Err()
	}
	return resp.Database{DB: d, Writer: !d.ReadOnly(), Leave: stay.leave}, nil
}

// visitDB opens a database, or a version of one, for the door of Redis. One that another
// server owns is a *resp.Elsewhere.
func (s *Server) visitDB(ctx context.Context, name string) (stay *stay, err error) {
	if strings.Contains(name, "@") { // a version is read from any server
		return s.volumes.visit(ctx, catalog.KindDB, name)
	}
	rec, err := s.volumes.findAny(ctx, name)
	if err != nil {
		return nil, err
	}
	owner, err := s.openOrFind(ctx, rec.ID, func(ctx context.Context) (err error) {
		stay, err = s.volumes.visit(ctx, catalog.KindDB, name)
		return err
	})
	if stay != nil {
		o, leave := stay.open, stay.leave
		s.volumes.follow(o, 1)
		stay.leave = func() {
			s.volumes.follow(o, -1)
			leave()
		}
	}
	if owner == nil {
		return stay, err
	}
	return nil, &resp.Elsewhere{Connect: s.toOwner(owner, protoRedis)}
}
