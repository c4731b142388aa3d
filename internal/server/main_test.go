package server

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// load reads a configuration from flags.
func load(t *testing.T, environ []string, args ...string) (*Config, error) {
	t.Helper()
	fs := pflag.NewFlagSet("server", pflag.ContinueOnError)
	AddFlags(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatal(err)
	}
	if environ == nil {
		environ = []string{"ATOLL_CONFIG=/dev/null"}
	}
	return LoadConfig(fs, environ)
}

// testConfig is a server in dir with three small nodes.
func testConfig(t *testing.T, dir string, args ...string) *Config {
	t.Helper()
	tiertest.Cluster(t)
	cfg, err := load(t, nil, clienttest.Flags(dir, freePort(t), args...)...)
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// tryStart starts a server that the caller has to stop.
func tryStart(t *testing.T, cfg *Config, o Options) (*Server, error) {
	return tryStartBy(t, Start, cfg, o)
}

// startFunc is Start or StartAndWait.
type startFunc func(context.Context, *Config, Options) (*Server, error)

func tryStartBy(t *testing.T, begin startFunc, cfg *Config, o Options) (*Server, error) {
	o.Log, o.Version = cmp.Or(o.Log, testLog(t)), "test"
	if virtualtest.Active() {
		m := virtualtest.MachineFor(cfg.Data, cfg.Listen, cfg.Join)
		cfg.Etcd, o.Machine = m.Etcd, Machine{Net: m.Net, NewPoller: m.NewPoller, Disks: m.Disks, Store: cmp.Or(o.Machine.Store, m.Store), WallClock: o.Machine.WallClock, Yield: o.Machine.Yield}
	} else if err := hosttest.AwaitForks(); err != nil {
		return nil, err
	}
	return begin(t.Context(), cfg, o)
}

func start(t *testing.T, cfg *Config, o Options) *Server {
	t.Helper()
	s, err := tryStart(t, cfg, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Stop() })
	return s
}

// stop stops a server and fails when that takes too long.
func stop(t *testing.T, s *Server, within time.Duration) {
	t.Helper()
	began := time.Now()
	err := s.Stop()
	if took := time.Since(began); took > within {
		t.Errorf("stop took %v", took)
	} else {
		t.Logf("stop took %v, err %v", took, err)
	}
}

// verify reads what fill wrote.
func verify(t *testing.T, dev nbd.Device, n int) {
	t.Helper()
	p := make([]byte, 64<<10)
	for i := range n {
		if err := dev.Read(t.Context(), p, int64(i)<<16); err != nil {
			t.Fatal(err)
		}
		if want := strings.Repeat(string([]byte{byte(i + 1)}), len(p)); string(p) != want {
			t.Fatalf("piece %d is wrong", i)
		}
	}
}

// pair starts two servers that serve Redis. The first has the disks.
func pair(t *testing.T, o Options) (first, second *Server) {
	t.Helper()
	first = start(t, testConfig(t, testDir(t), "--disk", testDir(t), "--redis", "127.0.0.1:0"), o)
	return first, start(t, testConfig(t, testDir(t), clienttest.GatewayFlags(t, first, "--redis", "127.0.0.1:0")...), o)
}
