package controller

import (
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

type requestRates = map[string]int64

// movesOf simulates an hour of a medium that begins at server a, and returns the seconds at which it moves.
func movesOf(held bool, ratesAt func(second int) requestRates) (moves []int) {
	primary, servers := "a", map[string]Following{}
	if held {
		servers["a"] = Following{}.Held(time.Unix(0, 0))
	}
	for s := 0; s < 3600; s += 2 {
		d := Demand{From: time.Unix(int64(s), 0), To: time.Unix(int64(s+2), 0), Requests: requestRates{}}
		for member, rate := range ratesAt(s) {
			if member == primary {
				member = ""
			}
			d.Requests[member] = 2 * rate
		}
		var to string
		if servers[primary], to = servers[primary].Observe(d, 10*time.Second); to != "" {
			servers[primary] = servers[primary].Departed(d.To)
			primary, moves = to, append(moves, s+2)
		}
	}
	return moves
}

func TestFollowingRule(t *testing.T) {
	steady := func(r requestRates) func(int) requestRates { return func(int) requestRates { return r } }
	inTurn := func(seconds int, all ...requestRates) func(int) requestRates {
		return func(s int) requestRates { return all[s/seconds%len(all)] }
	}
	a, b, c := requestRates{"a": 1000}, requestRates{"b": 1000}, requestRates{"c": 1000}
	for _, test := range []struct {
		name  string
		held  bool
		rates func(int) requestRates
		want  []int
	}{
		{"a local client", false, steady(a), nil},
		{"a remote client", false, steady(b), []int{10}},
		{"beside light ones", false, steady(requestRates{"a": 50, "b": 1000, "c": 50}), []int{10}},
		{"beside a busy local one", false, steady(requestRates{"a": 101, "b": 1000}), nil},
		{"two remote servers", false, steady(requestRates{"b": 1000, "c": 500}), nil},
		{"a light client", false, steady(requestRates{"b": 19}), nil},
		{"bursts", false, inTurn(8, b, nil), nil},
		{"short turns", false, inTurn(8, b, c), nil},
		{"turns of 30 s", false, inTurn(30, b, a), []int{10, 40}},
		{"turns of 2 minutes", false, inTurn(120, b, a), []int{10, 130, 280, 400}},
		{"moved away from its client", true, steady(b), nil},
		{"moved long before its client comes", true, inTurn(700, nil, b), []int{710}},
	} {
		if got := movesOf(test.held, test.rates); !slices.Equal(got, test.want) {
			t.Errorf("%s: moves at %v, want %v", test.name, got, test.want)
		}
	}
	start := time.Unix(0, 0)
	if f, _ := (Following{}).Departed(start).Held(start).Observe(Demand{To: start.Add(time.Hour)}, 10*time.Second); f != (Following{}) {
		t.Errorf("after an hour the server remembers %+v", f)
	}
}

func TestFollowTarget(t *testing.T) {
	type pair struct {
		here, there catalog.Process
		disk        catalog.Node
	}
	for name, change := range map[string]func(*pair){
		"healthy":          func(*pair) {},
		"gone":             func(p *pair) { p.there.Member = "c" },
		"no gateway":       func(p *pair) { p.there.Roles = nil },
		"stopping":         func(p *pair) { p.there.Duty.Leaving = true },
		"primary stopping": func(p *pair) { p.here.Duty.Leaving = true },
		"challenged":       func(p *pair) { p.there.Challenged = true },
		"broken link":      func(p *pair) { p.here.Unreachable = []string{"b:1"} },
		"critical":         func(p *pair) { p.there.Problems = []catalog.Problem{{Severity: catalog.SeverityCritical}} },
		"full":             func(p *pair) { p.disk.Report.Full = true },
	} {
		p := pair{
			here:  catalog.Process{ID: atoll.UUID{1}, Member: "a", Probes: true},
			there: catalog.Process{ID: atoll.UUID{2}, Member: "b", Probes: true, Wire: "b:1", Roles: []string{gatewayRole}},
			disk:  catalog.Node{Process: atoll.UUID{2}, Up: true, State: catalog.NodeActive},
		}
		change(&p)
		st := &catalog.State{Processes: map[atoll.UUID]catalog.Process{p.here.ID: p.here, p.there.ID: p.there}, Nodes: map[atoll.NodeID]catalog.Node{1: p.disk}}
		if _, ok := FollowTarget(st, p.here.ID, "b", catalog.Medium{}); ok != (name == "healthy") {
			t.Errorf("%s: may follow: %v", name, ok)
		}
	}
}
