package server

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// faultyServer is a server with three disks that can fail, and with its log.
type faultyServer struct {
	*Server
	disks.Dirs

	mu     sync.Mutex
	faults []*host.Fault
	lines  bytes.Buffer
}

func startFaulty(t *testing.T) *faultyServer {
	cfg, f := testConfig(t, testDir(t)), &faultyServer{Dirs: disks.KernelDirs{}}
	if virtualtest.Active() {
		f.Dirs = virtualtest.MachineFor(cfg.Data, cfg.Listen, "").Disks
	}
	f.Server = startOn(t, cfg, Machine{Disks: f}, slog.New(slog.NewTextHandler(f, nil)))
	create(t, f.Server, "disk", "writethrough")
	return f
}

func (f *faultyServer) Open(path string, create bool, reads *host.Reads) (disks.Dir, error) {
	dir, err := f.Dirs.Open(path, create, reads)
	fault := host.NewFault(dir.FS)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults, dir.FS = append(f.faults, fault), fault
	return dir, err
}

func (f *faultyServer) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lines.Write(p)
}

// takeLog returns the lines since the last call.
func (f *faultyServer) takeLog() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.lines.Reset()
	return f.lines.String()
}

func (f *faultyServer) healAll() {
	for _, fault := range f.faults {
		fault.Heal()
	}
}

func (f *faultyServer) writeBlock(t *testing.T) error {
	disk := dialNBD(t, f.Server, "disk")
	defer disk.Close()
	return disk.WriteAt(t.Context(), bytes.Repeat([]byte{1}, atoll.BlockSize), 0, true)
}

func TestFullThinPool(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testFullThinPool)
}

func testFullThinPool(t *testing.T) {
	const cause = "the storage below it is full"
	f := startFaulty(t)
	noError(t, f.writeBlock(t))
	f.faults[0].Inject(host.Rule{Ops: host.OpWrite, Err: atoll.ErrNoSpace})
	noError(t, f.writeBlock(t))
	named := func() bool { return strings.Contains(problemText(f.Server, "node-full"), cause) }
	eventually(t, "status names the cause", named)
	for range 20 {
		if time.Sleep(virtualtest.Limit(3*time.Second, time.Second/2)); !named() {
			t.Fatal("status has forgotten the full pool")
		}
	}
	nodes, err := client(t, f.Server).Cluster.ListNodes(t.Context(), &atollv1.ListNodesRequest{})
	if noError(t, err); !slices.ContainsFunc(nodes.Nodes, func(n *atollv1.Node) bool { return n.Condition == "pool-full" && n.Errors > 0 }) {
		t.Errorf("the nodes are %v", nodes.Nodes)
	}
	findings, err := f.monitor.Diagnose(t.Context())
	if noError(t, err); !slices.ContainsFunc(findings, func(f *atollv1.Finding) bool { return strings.Contains(f.What, cause) }) {
		t.Errorf("doctor finds %v", findings)
	}
	f.healAll()
	eventually(t, "the node resumes", func() bool { return problemText(f.Server, "node-full") == "" })
}

func TestNoFreeInodes(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testNoFreeInodes)
}

func testNoFreeInodes(t *testing.T) {
	f := startFaulty(t)
	dev := open(t, f.Server, "disk")
	for i := range 3 { // This leaves garbage.
		put(t, dev, 0, 4<<20, byte('a'+i))
	}
	succeeds(t)(f.control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "files", Kind: "fs"}))
	for _, fault := range f.faults {
		fault.Inject(host.Rule{Ops: host.OpCreate, Err: atoll.ErrNoSpace})
	}
	var err error
	for i := 0; err == nil; i++ {
		data := host.Alloc(1 << 20)
		data.Bytes()[0] = 1
		err = dev.Write(t.Context(), data, data.Bytes(), int64(i%8)<<20, true)
		data.Release()
	}
	want(t, err, atoll.ErrNoSpace)
	eventually(t, "status names the cause", func() bool { return strings.Contains(problemText(f.Server, "node-full"), "no free inodes") })
	time.Sleep(virtualtest.Limit(time.Minute, 10*time.Second))
	f.takeLog()
	span := virtualtest.Limit(2*time.Minute, 20*time.Second)
	time.Sleep(span)
	log := f.takeLog()
	if lines := strings.Count(log, "\n"); lines > 20 {
		t.Errorf("%d lines were logged in %v:\n%.3000s", lines, span, log)
	}
	f.healAll()
	eventually(t, "writes resume", func() bool { return f.writeBlock(t) == nil })
}
