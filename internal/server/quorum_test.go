package server

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// natHost is the address that servers behind a portForward advertise.
const natHost = "127.0.0.2"

// portForward forwards a port of natHost to the same port of 127.0.0.1.
type portForward struct{ closed atomic.Bool }

func forwardPort(t *testing.T, to string) *portForward {
	t.Helper()
	l, err := net.Listen("tcp", strings.Replace(to, "127.0.0.1", natHost, 1))
	if err != nil {
		t.Fatal(err)
	}
	f := &portForward{}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			if f.closed.Load() {
				c.Close()
				continue
			}
			up, err := net.Dial("tcp", to)
			if err != nil {
				c.Close()
				continue
			}
			wg.Go(func() { listen.Splice(ctx, forwardedConn{c, f}, forwardedConn{up, f}) })
		}
	})
	t.Cleanup(func() {
		l.Close()
		cancel()
		wg.Wait()
	})
	return f
}

// forwardedConn breaks when it is written to while its port is closed.
type forwardedConn struct {
	net.Conn
	port *portForward
}

func (c forwardedConn) Write(p []byte) (int, error) {
	if c.port.closed.Load() {
		return 0, io.ErrClosedPipe
	}
	return c.Conn.Write(p)
}

// startControllers starts a cluster and waits until all its servers vote and know each other.
func startControllers(t *testing.T, configs ...*Config) (servers []*Server) {
	t.Helper()
	for i, cfg := range configs {
		joining := *cfg
		if i > 0 {
			joining.Join, joining.Token = configs[0].Listen, token(t, servers[0], 0)
		}
		servers = append(servers, start(t, &joining, Options{}))
	}
	for _, s := range servers {
		eventually(t, "all controllers vote and are known", func() bool {
			members, err := s.membership.Etcd().Members(t.Context())
			learning := slices.ContainsFunc(members, func(m kv.Member) bool { return m.Learner })
			return err == nil && !learning && len(s.membership.KnownControllers()) == len(configs)
		})
	}
	return servers
}

// Three controllers run behind NAT, and the peer ports of two are closed. Those two cannot
// reach each other, but both exchange Raft's messages with the third. If one of them leads, the
// other is cut off from the leader, and the third can read but renews no lease.
func TestControllerCutOffFromLeader(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	var configs []*Config
	var peerPorts []*portForward
	for range 3 {
		cfg := testConfig(t, testDir(t), "--redis", "none", "--roles", "controller", "--advertise", natHost)
		forwardPort(t, cfg.Listen)
		forwardPort(t, listen.PortAfter(cfg.Listen, 1))
		configs, peerPorts = append(configs, cfg), append(peerPorts, forwardPort(t, listen.PortAfter(cfg.Listen, 2)))
	}
	servers := startControllers(t, configs...)
	fallbacks := func() (n int) {
		for _, s := range servers {
			if addr, _ := s.membership.Fallback(); addr != "" {
				n++
			}
		}
		return n
	}
	// The leader is unknown, so the open port changes until it is a follower's.
	var changed time.Time
	openPort := 1
	eventually(t, "both followers use another member", func() bool {
		if time.Since(changed) > 10*time.Second {
			changed, openPort = time.Now(), (openPort+1)%len(peerPorts)
			for i, port := range peerPorts {
				port.closed.Store(i != openPort)
			}
		}
		return fallbacks() == 2
	})
	t.Logf("fell back after %v", time.Since(changed))
	for i, s := range servers {
		sess, since := s.session(), changed
		eventually(t, "a session outlives its lease", func() bool {
			if sess != s.session() {
				t.Log("a session was lost")
				sess, since = s.session(), time.Now()
			}
			return sess.Valid() && time.Since(since) > 2*atoll.LeaseTTL
		})
		mark := fmt.Sprint("mark", i)
		eventually(t, "a write reaches every server's watch", func() bool {
			sess := s.session()
			err := sess.SetRoles(t.Context(), append(s.membership.Roles(), mark))
			return err == nil && !slices.ContainsFunc(servers, func(other *Server) bool {
				return !slices.Contains(other.cat.State().Processes[sess.ID()].Roles, mark)
			})
		})
	}
	for _, port := range peerPorts {
		port.closed.Store(false)
	}
	eventually(t, "all use their own members again", func() bool { return fallbacks() == 0 })
}
