package disks

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// slowReports is a store that does not answer the first report of a node in time.
type slowReports struct {
	kv.KV
	until  func() time.Time // until returns the end of the delay, which starts at its first call.
	stored atomic.Bool
}

func (s *slowReports) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if len(t.Then) == 1 && strings.Contains(t.Then[0].Key, "/report/") {
		if time.Now().Before(s.until()) {
			return kv.TxnResult{}, atoll.ErrTimeout
		}
		s.stored.Store(true)
	}
	return s.KV.Txn(ctx, t)
}

// A catalog that is slow for a moment does not fail a server's start.
func TestFirstReportIsRetried(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, log := t.Context(), slog.New(slog.DiscardHandler)
	memory := kv.NewMemory(kv.MemoryOptions{})
	defer memory.Close()
	store := &slowReports{KV: memory.Client("test"), until: sync.OnceValue(func() time.Time { return time.Now().Add(ReportTimeout) })}
	cat, err := catalog.Open(ctx, store, log)
	check(err)
	defer cat.Close()
	cluster, err := cat.Init(ctx, catalog.Cluster{ID: atoll.UUID{1}, Level: catalog.Level})
	check(err)
	session, err := cat.OpenSession(ctx, catalog.Process{Host: "host"})
	check(err)
	defer session.Close(ctx)
	dataDir, err := member.OpenHome(ctx, &member.Config{Data: t.TempDir(), Roles: []string{member.ControllerRole}})
	check(err)
	defer dataDir.Close()
	nodes := stream.NewNodes(stream.NodesOptions{Catalog: cat})
	defer nodes.Close()

	d := New(Options{
		Catalog: cat, Nodes: nodes, DataDir: dataDir, Session: func() *catalog.Session { return session }, Cluster: cluster.ID,
		Addr: "127.0.0.1:1", Paths: []string{t.TempDir()}, DiskLimit: 1 << 30, Memory: budget.New(1 << 30), Log: log,
	})
	defer d.Close()
	check(d.OpenAll(ctx))
	if !store.stored.Load() {
		t.Error("the node has not reported")
	}
}
