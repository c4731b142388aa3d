package redis

import (
	"errors"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/route"
)

func TestClientHost(t *testing.T) {
	for _, c := range []struct{ addr, api, advertised, want string }{
		{"0.0.0.0:6380", "0.0.0.0:7400", "pod", "pod"},
		{"[::]:6380", "10.0.0.1:7400", "", "10.0.0.1"},
		{":6380", "[fd00::1]:7400", "", "fd00::1"},
		{"10.0.0.1:6380", "10.0.0.1:7400", "outside", "outside"},
		{"10.9.0.1:6380", "10.0.0.1:7400", "outside", "10.9.0.1"},
		{"127.0.0.1:6380", "127.0.0.1:7400", "outside", "127.0.0.1"},
	} {
		if got := ClientHost(c.addr, c.api, c.advertised); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestUnsuitableServers(t *testing.T) {
	self := catalog.Process{Wire: "10.0.0.1:7401", Sentinel: catalog.Sentinel{Addr: "127.0.0.1:6380"}}
	for what, change := range map[string]func(*catalog.Process){
		"":                           func(*catalog.Process) {},
		"no Sentinel":                func(p *catalog.Process) { p.Sentinel = catalog.Sentinel{} },
		"another machine's loopback": func(p *catalog.Process) { p.Wire = "10.0.0.2:7401" },
		"TLS":                        func(p *catalog.Process) { p.Sentinel.TLS = true },
		"a login":                    func(p *catalog.Process) { p.Sentinel.Login = true },
		"a challenge":                func(p *catalog.Process) { p.Challenged = true },
		"a shutdown":                 func(p *catalog.Process) { p.Duty.Leaving = true },
		"a broken link":              func(p *catalog.Process) { p.Unreachable = []string{self.Wire} },
	} {
		other := catalog.Process{Wire: "10.0.0.1:7501", Sentinel: catalog.Sentinel{Addr: "127.0.0.1:6381"}}
		if change(&other); suits(&self, &other) != (what == "") {
			t.Errorf("a server with %q is misjudged", what)
		}
	}
}

// A Sentinel that sees the catalog late follows the asked server's word to the winner of the election, but only once.
func TestSearchLearnsTheWinner(t *testing.T) {
	primary, winner := &route.Remote{Process: catalog.Process{ID: atoll.UUID{1}}}, &route.Remote{Process: catalog.Process{ID: atoll.UUID{2}}}
	servers, sentinel, none := []*route.Remote{primary, winner}, new(topology), lastResorts(new(catalog.State))
	s := &search{head: catalog.Head{Process: primary.Process.ID}, elected: atoll.UUID{}.String()}
	if sentinel.learn(s, &primary.Process, "") || s.choose(servers, "root", none) != primary {
		t.Error("a primary that names no winner is passed over")
	}
	if !sentinel.learn(s, &primary.Process, winner.Process.ID.String()) || s.choose(servers, "root", none) != winner {
		t.Error("the winner is not asked")
	}
	if sentinel.learn(s, &winner.Process, primary.Process.ID.String()) {
		t.Error("two servers can refer to each other without end")
	}
}

func TestServerInMaintenanceOnlyStaysMaster(t *testing.T) {
	primary, other := &route.Remote{Process: catalog.Process{ID: atoll.UUID{1}, Host: "a"}}, &route.Remote{Process: catalog.Process{ID: atoll.UUID{2}, Host: "b"}}
	servers, lastResort := []*route.Remote{primary, other}, lastResorts(&catalog.State{Maintenance: catalog.Maintenance{"a": {}}})
	s := &search{head: catalog.Head{Process: primary.Process.ID}}
	if s.choose(servers, "root", lastResort) != other {
		t.Error("a server in maintenance is asked to stand")
	}
	if s.elected = primary.Process.ID.String(); s.choose(servers, "root", lastResort) != primary {
		t.Error("maintenance changes the master")
	}
}

func TestPortRange(t *testing.T) {
	for text, valid := range map[string]bool{"none": true, "7-7": true, "55536-65535": true, "": false, "7": false, "0-9": false, "9-7": false, "1-10001": false, "65535-65536": false} {
		var r PortRange
		if err := r.Set(text); (err == nil) != valid || valid && r.String() != text {
			t.Errorf("%q gives %v, %v", text, r, err)
		}
	}
}

func TestPortsOfOneUserAreLimited(t *testing.T) {
	all := reservations{}
	for port := range maxUserPorts {
		all[port] = catalog.RedisPort{Port: port, Name: fmt.Sprint("d", port), User: "alice"}
	}
	alice := auth.Principal{Name: "alice"}
	if err := all.admit(alice, "new"); !errors.Is(err, atoll.ErrTooLarge) {
		t.Errorf("one more name: %v", err)
	}
	if err := errors.Join(all.admit(alice, "d7"), all.admit(auth.Principal{Name: "bob"}, "new"), all.admit(auth.Principal{Name: "alice", Admin: true}, "new")); err != nil {
		t.Error(err)
	}
}
