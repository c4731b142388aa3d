package resp_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// scriptedTopology has one master, which the test places.
type scriptedTopology struct {
	resp.Topology
	master  atomic.Pointer[resp.Master]
	changed chan struct{}
	// gate, if not nil, makes a client's lookup send to it and then receive from it, after it has read the master.
	gate chan struct{}
}

// place puts the master at a server, which is also its host. The server stands in for absent, unless that is empty.
func (s *scriptedTopology) place(server, absent string) {
	s.master.Store(&resp.Master{Name: "jobs", Addr: server + ":1", Server: server, Absent: absent})
}

func (s *scriptedTopology) Master(context.Context, string, string) (resp.Master, error) {
	m := *s.master.Load()
	if s.gate != nil {
		s.gate <- struct{}{}
		<-s.gate
	}
	return m, nil
}

func (s *scriptedTopology) Monitored(context.Context, string) ([]resp.Master, error) {
	return []resp.Master{*s.master.Load()}, nil
}

func (s *scriptedTopology) Masters(ctx context.Context, user string) ([]resp.Master, error) {
	return s.Monitored(ctx, user)
}

func (s *scriptedTopology) Remove(context.Context, string, string) error { return nil }

func (s *scriptedTopology) Sentinels() []string { return nil }

func (s *scriptedTopology) Watch(ctx context.Context, changed func()) {
	for {
		select {
		case <-s.changed:
			changed()
		case <-ctx.Done():
			return
		}
	}
}

// startSentinel returns a Sentinel whose master is at the server a.
func startSentinel(t *testing.T, gate chan struct{}) (addr string, topology *scriptedTopology) {
	topology = &scriptedTopology{changed: make(chan struct{}, 1), gate: gate}
	topology.place("a", "")
	addr, _ = start(t, resp.Options{Topology: topology})
	return addr, topology
}

// expect reads a reply, which must contain some text.
func (c *client) expect(text string) {
	c.t.Helper()
	if reply := c.reply(false); !strings.Contains(reply, text) {
		c.t.Fatalf("got %q, want %q in it", reply, text)
	}
}

func (c *client) askForMaster(server string) {
	c.t.Helper()
	c.want("["+server+" 1]", "SENTINEL", "get-master-addr-by-name", "jobs")
}

func (c *client) subscribeToSwitches() {
	c.t.Helper()
	c.send("SUBSCRIBE", "+switch-master")
	c.expect("subscribe")
}

func TestStandInsAreWithdrawn(t *testing.T) {
	t.Parallel()
	addr, topology := startSentinel(t, nil)
	asker, events := dial(t, addr), dial(t, addr)
	change := func(server, absent, event string) {
		t.Helper()
		topology.place(server, absent)
		topology.changed <- struct{}{}
		events.expect(event)
	}
	events.askForMaster("a")
	events.subscribeToSwitches()

	topology.place("b", "a")
	asker.askForMaster("b")
	change("c", "a", "jobs b 1 c 1") // The stand-in fails.
	change("a", "", "jobs c 1 a 1")  // The master answers again.

	topology.place("b", "a")
	asker.askForMaster("b")
	change("c", "", "jobs a 1 c 1") // The master loses its lease, and a third server is elected.
	events.expect("jobs b 1 c 1")
	change("d", "e", "jobs c 1 d 1") // This Sentinel cannot reach the next one.
}

func TestSwitchBeforeSubscriptionIsAnnounced(t *testing.T) {
	t.Parallel()
	addr, topology := startSentinel(t, nil)
	jedis := dial(t, addr)
	jedis.askForMaster("a")
	topology.place("b", "")
	dial(t, addr).askForMaster("b")
	jedis.subscribeToSwitches()
	jedis.expect("jobs a 1 b 1")
}

func TestSlowAnswerIsWithdrawn(t *testing.T) {
	t.Parallel()
	gate := make(chan struct{})
	addr, topology := startSentinel(t, gate)
	slow, other, events := dial(t, addr), dial(t, addr), dial(t, addr)
	slow.send("SENTINEL", "get-master-addr-by-name", "jobs")
	<-gate
	topology.place("b", "")
	other.send("SENTINEL", "masters")
	other.expect("jobs")
	events.subscribeToSwitches()
	gate <- struct{}{}
	slow.expect("[a 1]")
	events.expect("jobs a 1 b 1")
}
