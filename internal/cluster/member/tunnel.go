package member

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// etcdProxy is a Unix socket in the data directory behind which the etcd of one
// controller answers: each connection becomes a tunnel to it.
type etcdProxy struct {
	l      net.Listener
	path   string
	member atomic.Pointer[string] // the controller's address; it may become another's
	tls    *tls.Config
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	log    *slog.Logger
}

const (
	// tunnelRetry is the time between tries to reach a member, and tunnelTries
	// how long they go on for one connection. The client waits meanwhile: one
	// that was turned away would stay away for longer and longer.
	tunnelRetry = 200 * time.Millisecond
	tunnelTries = 15 * time.Second
)

func startEtcdProxy(path, member string, id *pki.Identity, log *slog.Logger) (*etcdProxy, error) {
	l, err := host.TCP{}.Listen("unix:" + path)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &etcdProxy{l: l, path: path, tls: tunnelTLS(id), ctx: ctx, cancel: cancel, log: log}
	p.member.Store(&member)
	p.wg.Go(p.accept)
	return p, nil
}

func (p *etcdProxy) close() error {
	p.cancel()
	err := p.l.Close()
	p.wg.Wait()
	return err
}

func (p *etcdProxy) accept() {
	for {
		c, err := p.l.Accept()
		if err == nil {
			p.wg.Go(func() { p.serve(c) })
			continue
		}
		if retry.Sleep(p.ctx, tunnelRetry) != nil { // such as too many open files: it may pass
			return
		}
	}
}

func (p *etcdProxy) serve(c net.Conn) {
	ctx, cancel := context.WithTimeout(p.ctx, tunnelTries)
	defer cancel()
	again := time.NewTicker(tunnelRetry)
	defer again.Stop()
	for {
		t, err := dialTunnel(ctx, *p.member.Load(), p.tls)
		if err == nil {
			listen.Splice(p.ctx, c, t)
			return
		}
		p.log.Debug("catalog not reached", "member", *p.member.Load(), "err", err)
		select {
		case <-again.C:
		case <-ctx.Done():
			_ = c.Close()
			return
		}
	}
}

func tunnelTLS(id *pki.Identity) *tls.Config {
	conf := id.ClientTLS("")
	conf.NextProtos = []string{listen.ProtoEtcd}
	return conf
}

// dialTunnel makes a tunnel to the member.
func dialTunnel(ctx context.Context, member string, conf *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, listen.HandshakeTimeout)
	defer cancel()
	raw, err := host.TCP{}.Dial(ctx, member)
	if err != nil {
		return nil, err
	}
	host.LimitBackoff(raw)
	t := tls.Client(raw, conf)
	if err := t.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("greet member %s: %w: %w", member, atoll.ErrUnreachable, err)
	}
	return t, nil
}

// tunnels is how many sockets there are at least, so that controllers that come
// later have one, and maxMembers how many controllers are remembered.
const (
	tunnels    = 3
	maxMembers = 7
)

// spread deals n sockets to members, each at least once if there are enough.
func spread(members []string, n int) []string {
	out := make([]string, n)
	for i := range out {
		out[i] = members[i%len(members)]
	}
	return out
}

// remember is the list of controllers to be kept: those that are alive, then those
// that were known, which may only be away.
func remember(alive, known []string) []string {
	out := slices.Sorted(slices.Values(alive))
	for _, m := range known {
		if len(out) < maxMembers && !slices.Contains(out, m) {
			out = append(out, m)
		}
	}
	return slices.Compact(out)
}

// retarget gives controllers that are alive and to which no socket leads one that
// leads where another does, too, or to one that is not alive.
func retarget(have, alive []string) []string {
	out := slices.Clone(have)
	missing := slices.DeleteFunc(slices.Sorted(slices.Values(alive)), func(m string) bool { return slices.Contains(have, m) })
	seen := map[string]bool{}
	for i, m := range have {
		if len(missing) > 0 && (seen[m] || !slices.Contains(alive, m)) {
			out[i], missing = missing[0], missing[1:]
		}
		seen[out[i]] = true
	}
	return out
}

// Learn keeps up with the cluster's controllers: the tunnels of a server that is
// none lead to those that there are now, and they are noted for the next start.
func (s *Membership) Learn(ctx context.Context) {
	for {
		changed := s.cat.Changed()
		var alive []string
		for _, p := range s.cat.State().Processes {
			if slices.Contains(p.Roles, "controller") && p.Wire != "" {
				alive = append(alive, p.Wire)
			}
		}
		if err := s.learned(alive); err != nil {
			s.log.Warn("controller list not saved; the next start uses the previous list", "err", err)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// learned takes in which controllers are alive.
func (s *Membership) learned(alive []string) error {
	known := s.home.known(&Config{})
	members := remember(alive, known)
	if len(alive) == 0 || slices.Equal(members, known) {
		return nil
	}
	proxies := s.etcdAccess.tunnels()
	have := make([]string, len(proxies))
	for i, p := range proxies {
		have[i] = *p.member.Load()
	}
	for i, m := range retarget(have, alive) {
		proxies[i].member.Store(&m)
	}
	s.log.Info("controllers of the cluster changed", "members", members)
	return s.home.change(func(r *Record) { r.Members = members })
}
