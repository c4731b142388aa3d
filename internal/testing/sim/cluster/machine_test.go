package cluster

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/server"
)

// Clients run on the servers' machines, and connect to these addresses.
const (
	nbdSocket = "/simulated/nbd.sock"
	redisAddr = "127.0.0.1:6380"
	s3Addr    = "127.0.0.1:9000"
)

// stopLimit is how long a server may take to stop, whatever has failed.
const stopLimit = 5 * time.Minute

// machine is a host with one server, which it restarts as a service manager would.
type machine struct {
	w       *world
	name    string
	roles   string
	flags   []string
	net     host.Net
	disks   []*disk
	cpu     processor
	member  etcdMember
	data    string   // data is the data directory.
	process *process // process is nil while none runs.

	// These count the faults that are in force.
	down, firewall, etcdCut, etcdLossy, clockStopped int

	clockError time.Duration // The wall clock is ahead by so much.

	lease kv.LeaseID // The server has renewed this one last.

	synced, committed trigger // They count syncs of disks and changes of media in etcd.
}

// process is one run of a server. Goroutines cannot be killed, so a dead process loses
// its connections, disks and data directory, and then stops unseen.
type process struct {
	machine   *machine
	name      string
	server    *server.Server // server is nil during the start.
	api       *api.Client
	stop      context.CancelFunc
	ended     chan struct{}
	dead      bool
	listeners []net.Listener
	sockets   []*socket
}

func (m *machine) String() string   { return m.name }
func (m *machine) dataAddr() string { return m.name + ":7401" }
func (m *machine) serves() bool     { return m.process != nil && m.process.server != nil }

// boot starts the server, unless it runs or a fault keeps it down.
func (m *machine) boot() {
	if m.process != nil || m.down > 0 {
		return
	}
	w, pid := m.w, int(m.w.nextID())
	ctx, stop := context.WithCancel(w.ctx)
	p := &process{machine: m, name: fmt.Sprintf("%s.%d", m.name, pid), stop: stop, ended: make(chan struct{})}
	m.process, w.live[p.name] = p, p
	w.etcd.Cut(p.name, m.etcdCut > 0)
	flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
	server.AddFlags(flags)
	w.must("parse flags", flags.Parse(append([]string{
		"--data", m.data, "--host", m.name, "--roles", m.roles, "--listen", m.name + ":7400", "--etcd", "etcd:2379",
		"--nbd", "none", "--nbd-socket", nbdSocket, "--redis", redisAddr, "--s3", s3Addr, "--memory", "1G",
	}, m.flags...)))
	cfg, err := server.LoadConfig(flags, []string{"ATOLL_CONFIG=/dev/null"})
	w.must("load settings", err)
	go p.run(ctx, cfg, server.Options{Log: p.logger(), Version: "simulated", Machine: server.Machine{
		Net: p, NewPoller: p.newPoller, Disks: mounts{p}, Store: &watchedStore{KV: p.etcdClient(), machine: m}, Hostname: m.name, PID: pid,
		CheckpointBytes: w.plan.checkpointBytes, ManifestAfter: w.plan.manifestAfter, ObserveCipher: w.keyStreams.Observe, Kernel: p, Yield: func() { p.work(0) },
		ChainBlocks:    w.plan.chainBlocks,
		Stripes:        w.plan.stripes,
		StripeBytes:    w.plan.stripeBytes,
		StripeRate:     w.plan.stripeRate,
		MinReplicaRead: w.plan.minReplicaRead,
		RedisThreads:   w.plan.redisThreads,
		WallClock:      m.wallClock,
	}, MountHolder: noHolderProcess})
}

func (p *process) run(ctx context.Context, cfg *server.Config, o server.Options) {
	defer close(p.ended)
	m, w := p.machine, p.machine.w
	s, err := server.Start(ctx, cfg, o)
	if err == nil {
		p.api, err = api.NewClient("unix:"+s.Socket(), api.Credential{}, nil)
		w.must("connect to the API", err)
		p.api.DialThrough(m.net)
		p.server = s
		select {
		case <-ctx.Done():
		case err = <-s.Failed():
		}
		late := time.AfterFunc(stopLimit, func() {
			if !p.dead {
				w.failf("%s does not stop within %v", p.name, stopLimit)
			}
		})
		_ = s.Stop() // The server logs the error.
		late.Stop()
	}
	if !p.dead {
		w.logf("%s exits: %v", p.name, err)
		m.kill()
		time.AfterFunc(2*time.Second, m.boot)
	}
}

func (p *process) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(p, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
}

// Write adds a line of the server's log to the trace.
func (p *process) Write(line []byte) (int, error) {
	if !p.dead {
		fmt.Printf("%s %s %s", time.Now().UTC().Format(clockFormat), p.machine.name, line)
	}
	if !p.dead && bytes.Contains(line, []byte("forwarding between replicas paused")) {
		p.machine.w.covered("chain fallback")
	}
	if !p.dead && bytes.Contains(line, []byte("segments compressed")) {
		p.machine.w.covered(compressedSegment)
	}
	if !p.dead {
		p.machine.w.checkRevertReport(line)
	}
	if bytes.Contains(line, []byte("panic")) { // Gateways recover from one, and log it.
		p.machine.w.failf("%s", line)
	}
	return len(line), nil
}

// terminate stops the server as SIGTERM does.
func (m *machine) terminate() {
	if p := m.process; p != nil {
		p.stop()
		<-p.ended
	}
}

// kill ends the server as SIGKILL does.
func (m *machine) kill() {
	w, p := m.w, m.process
	if p == nil {
		return
	}
	m.process, p.dead = nil, true
	delete(w.live, p.name)
	w.etcd.Cut(p.name, true)
	p.leaveMounts()
	for _, l := range p.listeners {
		_ = l.Close()
	}
	for _, s := range p.sockets {
		s.reset()
	}
	for _, d := range m.disks {
		d.load(d.files.Clone())
	}
	former := m.data
	m.data = fmt.Sprintf("%s/%s.%d", workDir, m.name, w.nextID())
	w.must("move the data directory", os.Rename(former, m.data))
	w.must("unlock the data directory", os.RemoveAll(m.data+"/lock"))
	p.stop()
}

// cutPower kills the server, and loses or tears what its disks have not synced.
func (m *machine) cutPower() {
	m.kill()
	m.loseMounts()
	for _, d := range m.disks {
		d.load(d.files.Crash(m.w.rng, pick(m.w, hosttest.LoseUnsynced, hosttest.Random)))
	}
}

// trigger lets faults strike in the middle of a server's work, which takes little of its time.
type trigger struct{ waiting []chan struct{} }

func (t *trigger) count() {
	for _, c := range t.waiting {
		close(c)
	}
	t.waiting = nil
}

// await waits for n events, or for a few seconds.
func (t *trigger) await(n int) {
	timeout := time.After(5 * time.Second)
	for range n {
		c := make(chan struct{})
		t.waiting = append(t.waiting, c)
		select {
		case <-c:
		case <-timeout:
			return
		}
	}
}
