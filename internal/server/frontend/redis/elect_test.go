package redis_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// runWithFaults runs a test that needs the simulated machines of virtual time.
func runWithFaults(t *testing.T, body func(*testing.T)) {
	if !virtualtest.Available() {
		t.Skip("the faults need virtual time")
	}
	virtualtest.Run(t, body)
}

// startFaulty starts a Sentinel on a machine whose parts a function has wrapped.
func startFaulty(t *testing.T, wrap func(*server.Machine), flags ...string) *server.Server {
	cfg := sentinelConfig(t, unusedPorts(t, 4), flags...)
	m := virtualtest.MachineFor(cfg.Data, cfg.Listen, cfg.Join)
	machine := server.Machine{Net: m.Net, NewPoller: m.NewPoller, Disks: m.Disks, Store: m.Store}
	cfg.Etcd = m.Etcd
	wrap(&machine)
	s, err := server.Start(t.Context(), cfg, server.Options{Log: clienttest.Log(t), Version: "test", Machine: machine})
	clienttest.NoError(t, err)
	t.Cleanup(func() { _ = s.Stop() })
	return s
}

// breakableNet can keep a server from reaching the others. The catalog and the clients are not affected.
type breakableNet struct {
	host.Net
	mu     sync.Mutex
	broken bool
	conns  []net.Conn
}

func (n *breakableNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Net.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.broken {
		conn.Close()
		return nil, fmt.Errorf("dial %s: %w", addr, atoll.ErrUnreachable)
	}
	n.conns = append(n.conns, conn)
	return conn, nil
}

func (n *breakableNet) setBroken(broken bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.broken = broken
	for _, conn := range n.conns {
		conn.Close()
	}
	n.conns = nil
}

// A master that reaches only the catalog resigns, and is not elected again when its links return.
func TestCutOffMasterResigns(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	runWithFaults(t, testCutOffMasterResigns)
}

func testCutOffMasterResigns(t *testing.T) {
	all, links := startSentinels(t, 2), new(breakableNet)
	first := all[0]
	master := startFaulty(t, func(m *server.Machine) { links.Net, m.Net = m.Net, links }, clienttest.GatewayFlags(t, first)...)
	awaitSentinels(t, first, all[1], master)
	createNamed(t, first, "jobs", "")
	moveTo(t, first, "jobs", master)
	other, own := dialRedis(t, first), dialRedis(t, master)
	before := other.master("jobs")
	dialMaster(t, before).want("+OK", "SET k v")
	events, id := subscribeToSwitches(t, first), clienttest.MediumID(t, first, "jobs")

	links.setBroken(true)
	event := events.flatReply()
	after := other.master("jobs")
	if want := "message +switch-master jobs " + before + " " + after; event != want {
		t.Errorf("the event is %q, want %q", event, want)
	}
	eventually(t, "the database to leave", func() bool {
		head, err := first.Env().Catalog.Head(t.Context(), id)
		return err == nil && head.Process != master.Env().Session().ID()
	})
	dialMaster(t, after).want("v", "GET k")
	fmt.Fprint(own, "SENTINEL get-master-addr-by-name jobs\r\n")
	if reply := own.flatReply(); !strings.HasPrefix(reply, "-LOADING") {
		t.Errorf("the Sentinel that is cut off answers %q", reply)
	}

	links.setBroken(false)
	eventually(t, "the Sentinels to agree", func() bool { return own.master("jobs") == after })
}

// fullStore can refuse the writes of elections, as a full catalog does.
type fullStore struct {
	kv.KV
	full atomic.Bool
}

func (s *fullStore) Txn(ctx context.Context, txn kv.Txn) (kv.TxnResult, error) {
	if s.full.Load() && slices.ContainsFunc(txn.Then, func(op kv.Op) bool { return strings.Contains(op.Key, "/elect/sentinel-") }) {
		return kv.TxnResult{}, atoll.ErrNoSpace
	}
	return s.KV.Txn(ctx, txn)
}

// Lookups do not wait for one failing election after another, and elections resume when the catalog has space.
func TestFailedElectionPausesCampaigns(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	runWithFaults(t, testFailedElectionPausesCampaigns)
}

func testFailedElectionPausesCampaigns(t *testing.T) {
	store := new(fullStore)
	store.full.Store(true)
	s := startFaulty(t, func(m *server.Machine) { store.KV, m.Store = m.Store, store }, "--disk", testDir(t))
	c := dialRedis(t, s)
	addr, begun := c.master("db0"), time.Now()
	c.wantFlat(addr, "SENTINEL get-master-addr-by-name db0")
	if took := time.Since(begun); took > 100*time.Millisecond {
		t.Errorf("the second lookup took %v", took)
	}
	store.full.Store(false)
	eventually(t, "an election", func() bool {
		c.wantFlat(addr, "SENTINEL get-master-addr-by-name db0")
		for election := range s.Env().Catalog.State().Leaders {
			if strings.HasPrefix(election, "sentinel-") {
				return true
			}
		}
		return false
	})
}
