package route_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestIdleCluster(t *testing.T) {
	tiertest.Standard(t)
	if !virtualtest.Available() {
		t.Skip("the test needs virtual time")
	}
	t.Parallel()
	virtualtest.Run(t, testIdleCluster)
}

func testIdleCluster(t *testing.T) {
	m := new(meter)
	first := m.start(t)
	second := m.start(t, "--join", first.APIAddr(), "--token", clienttest.Token(t, first, time.Minute))
	third := m.start(t, "--join", first.APIAddr(), "--token", clienttest.Token(t, first, time.Minute))
	create(t, first, "v", "writethrough")
	local, remote, block := dialNBD(t, first, "v"), dialNBD(t, second, "v"), make([]byte, 4096)
	block[0] = 1
	clienttest.NoError(t, remote.WriteAt(t.Context(), block, 0, true))
	for name, kind := range map[string]catalog.MediumKind{"db": catalog.KindDB, "fs": catalog.KindFS} {
		succeeds(t)(first.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: name}))
		_, release := clienttest.OpenEngine(t, first, kind, name)
		defer release()
	}

	time.Sleep(5 * time.Minute)
	m.limit(t, 70*time.Second, []limit{
		{"bytes on links", &m.bytes, 700_000},
		{"catalog reads", &m.reads, 1000},
		{"catalog writes", &m.writes, 0},
		{"records of the cluster's time", &m.timeRecords, 1}, // The leader writes one every five minutes.
		{"disk operations", &m.diskOps, 0},
	})

	idle := func() bool {
		return first.Env().Router.Idle() && second.Env().Router.Idle() && third.Env().Router.Idle()
	}
	// The third server makes no request, and still has to probe in full.
	noticed := func() bool {
		for _, p := range first.Env().Catalog.State().Processes {
			if p.API == third.APIAddr() {
				return len(p.Unreachable) > 0
			}
		}
		return false
	}
	for _, c := range []struct {
		name    string
		request func() error
		within  time.Duration
	}{
		{"a forwarded read", func() error { return remote.ReadAt(t.Context(), make([]byte, 512), 8192) }, 8 * time.Second},
		{"a replicated write", func() error { return local.WriteAt(t.Context(), block, 0, true) }, 8 * time.Second},
		{"no request", func() error { return nil }, 72 * time.Second},
	} {
		if !idle() {
			t.Fatalf("%s: the cluster is not idle before", c.name)
		}
		m.dropProbes.Store(true)
		clienttest.NoError(t, c.request())
		time.Sleep(c.within)
		if !noticed() {
			t.Errorf("%s: links that fail full probes are not noticed within %v", c.name, c.within)
		}
		m.dropProbes.Store(false)
		time.Sleep(30 * time.Second)
		eventually(t, "the cluster is idle", idle)
	}
}

// meter counts the work of a cluster's servers.
type meter struct {
	bytes, reads, writes, timeRecords, diskOps atomic.Int64
	dropProbes                                 atomic.Bool
}

type limit struct {
	name    string
	counter *atomic.Int64
	allowed int64
}

func (m *meter) limit(t *testing.T, span time.Duration, limits []limit) {
	for _, l := range limits {
		l.counter.Store(0)
	}
	time.Sleep(span)
	for _, l := range limits {
		t.Log(l.name, l.counter.Load())
		if l.counter.Load() > l.allowed {
			t.Errorf("%d %s in %v, want at most %d", l.counter.Load(), l.name, span, l.allowed)
		}
	}
}

func (m *meter) start(t *testing.T, flags ...string) *server.Server {
	dir := testDir(t)
	cfg := testConfig(t, dir, append(flags, "--disk", testDir(t), "--roles", "controller,node,gateway")...)
	v := virtualtest.MachineFor(cfg.Data, cfg.Listen, cfg.Join)
	cfg.Etcd = v.Etcd
	machine := server.Machine{Net: meteredNet{v.Net, m}, NewPoller: v.NewPoller, Disks: meteredDirs{v.Disks, m}, Store: meteredStore{v.Store, m}}
	s, err := server.Start(t.Context(), cfg, server.Options{Log: clienttest.Log(t), Version: "test", Machine: machine})
	clienttest.NoError(t, err)
	t.Cleanup(func() { _ = s.Stop() })
	return s
}

type meteredNet struct {
	host.Net
	*meter
}

func (n meteredNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Net.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	n.bytes.Add(400) // TCP opens and closes a connection with about so many.
	return &meteredConn{Socket: c.(*hosttest.Socket), meter: n.meter}, nil
}

type meteredConn struct {
	*hosttest.Socket
	*meter
	probes atomic.Bool
}

func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Socket.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

// Write can drop the large records of probes. It spares other connections, which would not recover from a gap.
func (c *meteredConn) Write(p []byte) (int, error) {
	c.bytes.Add(int64(len(p)))
	if strings.Contains(string(p), "atoll-probe") {
		c.probes.Store(true)
	}
	if c.dropProbes.Load() && c.probes.Load() && len(p) > 3000 {
		return len(p), nil
	}
	return c.Socket.Write(p)
}

type meteredStore struct {
	kv.KV
	*meter
}

func (s meteredStore) Get(ctx context.Context, key string) (kv.KeyValue, error) {
	s.reads.Add(1)
	return s.KV.Get(ctx, key)
}

func (s meteredStore) Range(ctx context.Context, prefix, after string, limit int) ([]kv.KeyValue, int64, error) {
	s.reads.Add(1)
	return s.KV.Range(ctx, prefix, after, limit)
}

func (s meteredStore) Txn(ctx context.Context, txn kv.Txn) (kv.TxnResult, error) {
	switch {
	case len(txn.Then) == 0:
		s.reads.Add(1)
	case strings.HasSuffix(txn.Then[0].Key, "/state/clock"):
		s.timeRecords.Add(1)
	default:
		s.writes.Add(1)
	}
	return s.KV.Txn(ctx, txn)
}

type meteredDirs struct {
	disks.Dirs
	*meter
}

func (d meteredDirs) Open(path string, create bool, reads *host.Reads) (disks.Dir, error) {
	dir, err := d.Dirs.Open(path, create, reads)
	dir.FS = meteredFS{dir.FS, d.meter}
	return dir, err
}

type meteredFS struct {
	host.FS
	*meter
}

// Space takes a while, so that the disk's watchdog meets a node that is busy with its report. Its answer is constant,
// because other tests share the file system.
func (meteredFS) Space() (total, free int64, err error) {
	time.Sleep(50 * time.Millisecond)
	return 64 << 30, 32 << 30, nil
}

func (fs meteredFS) Open(name string) (host.File, error)   { return fs.file(fs.FS.Open(name)) }
func (fs meteredFS) Create(name string) (host.File, error) { return fs.file(fs.FS.Create(name)) }

func (fs meteredFS) file(f host.File, err error) (host.File, error) {
	fs.diskOps.Add(1)
	if err != nil {
		return nil, err
	}
	return meteredFile{f, fs.meter}, nil
}

type meteredFile struct {
	host.File
	*meter
}

func (f meteredFile) ReadAt(p []byte, off int64) (int, error) {
	f.diskOps.Add(1)
	return f.File.ReadAt(p, off)
}

func (f meteredFile) WriteVec(v [][]byte, off int64, durable bool) error {
	f.diskOps.Add(1)
	return f.File.WriteVec(v, off, durable)
}

func (f meteredFile) Sync() error {
	f.diskOps.Add(1)
	return f.File.Sync()
}
