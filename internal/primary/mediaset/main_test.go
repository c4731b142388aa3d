package mediaset

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// hooks stands for the packages above this one. It has no quota and no clients, and counts calls.
type hooks struct{ opened, closed, disconnects atomic.Int64 }

func (*hooks) Space() (total, free int64)                          { return math.MaxInt64 / 2, math.MaxInt64 / 2 }
func (*hooks) Recount(context.Context) (int64, error)              { return 0, nil }
func (*hooks) NotifyEngine()                                       {}
func (*hooks) Closed(context.Context, error)                       {}
func (*hooks) Clients(context.Context) int                         { return 0 }
func (*hooks) IfDetached(_ context.Context, fn func() error) error { return fn() }
func (*hooks) Change(_ context.Context, fn func() error) error     { return fn() }
func (*hooks) AwaitReplay(context.Context)                         {}
func (h *hooks) Disconnect()                                       { h.disconnects.Add(1) }
func (h *hooks) Opened(*Handle, time.Duration)                     { h.opened.Add(1) }
func (h *hooks) Closing(*Handle)                                   { h.closed.Add(1) }

// testServer is a running Set in a simulated cluster.
type testServer struct {
	*Set
	t       *testing.T
	cluster *mediumtest.Cluster
	process *mediumtest.Owner
	calls   hooks
}

// simulate runs a test with one server, in virtual time.
func simulate(t *testing.T, test func(context.Context, *testServer)) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		test(t.Context(), startServer(t, c, "first"))
	})
}

func startServer(t *testing.T, c *mediumtest.Cluster, name string) *testServer {
	p := c.Owner(name)
	s := &testServer{t: t, cluster: c, process: p}
	s.Set = New(Options{
		Catalog: p.Catalog, Nodes: p.Nodes, Keys: p.Keys, Session: func() *catalog.Session { return p.Session }, Note: func(context.Context, catalog.Event) {},
		NewQuota: func(*Handle) Quota { return &s.calls }, NewExport: func(*Handle) Export { return &s.calls }, Observer: &s.calls,
		Memory: budget.New(256 << 20), Log: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(),
	})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.Run(ctx) })
	p.Defer(func() {
		stop()
		running.Wait()
		s.want(s.Close(), nil)
		if opened, closed := s.calls.opened.Load(), s.calls.closed.Load(); opened != closed {
			t.Errorf("the observer saw %d media open and %d close", opened, closed)
		}
	})
	return s
}

func (s *testServer) want(err, kind error) {
	s.t.Helper()
	if !errors.Is(err, kind) {
		s.t.Fatalf("got error %v, want %v", err, kind)
	}
}

func (s *testServer) check(ok bool, failure string) {
	s.t.Helper()
	if !ok {
		s.t.Fatal(failure)
	}
}

func (s *testServer) create(name string, kind catalog.MediumKind) catalog.Medium {
	s.t.Helper()
	rec, err := medium.Create(s.t.Context(), s.MediumOptions(), catalog.Medium{
		Name: name, Kind: kind, Owner: catalog.Root, Size: atoll.MaxVolumeSize, Policy: catalog.Policy{Replicas: 3, Segment: 1024},
	})
	s.want(err, nil)
	return rec
}

func (s *testServer) acquire(rec catalog.Medium) *Handle {
	s.t.Helper()
	o, err := s.Acquire(s.t.Context(), rec)
	s.want(err, nil)
	return o
}

// write fills the first page with a letter, durably.
func (s *testServer) write(o *Handle, letter byte) {
	s.t.Helper()
	s.want(o.Volume().Write(s.t.Context(), nil, bytes.Repeat([]byte{letter}, atoll.BlockSize), 0, true), nil)
}

type pages interface {
	Read(ctx context.Context, p []byte, off int64) error
}

func (s *testServer) wantLetter(from pages, letter byte) {
	s.t.Helper()
	p := make([]byte, atoll.BlockSize)
	if s.want(from.Read(s.t.Context(), p, 0), nil); p[0] != letter {
		s.t.Fatalf("the first page holds %q, want %q", p[0], letter)
	}
}
