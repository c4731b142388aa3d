package controller

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Media stay where they are asked for but for good reasons, and what is moved is not moved
// back.
func TestOwners(t *testing.T) {
	id := func(i int) atoll.UUID { return atoll.UUID{byte(i)} }
	state := func(work ...int64) *catalog.State {
		st := &catalog.State{Processes: map[atoll.UUID]catalog.Process{}, Nodes: map[atoll.NodeID]catalog.Node{}}
		for i, w := range work {
			st.Processes[id(i+1)] = catalog.Process{ID: id(i + 1), API: "a", Wire: "w", Roles: []string{gatewayRole}, Duty: catalog.Duty{Work: w}}
			st.Nodes[atoll.NodeID(i+1)] = catalog.Node{ID: atoll.NodeID(i + 1), Process: id(i + 1), Up: true, State: catalog.NodeActive}
		}
		return st
	}
	change := func(st *catalog.State, i int, p func(*catalog.Process), n func(*catalog.Node)) *catalog.State {
		x, y := st.Processes[id(i)], st.Nodes[atoll.NodeID(i)]
		p(&x)
		n(&y)
		st.Processes[id(i)], st.Nodes[atoll.NodeID(i)] = x, y
		return st
	}
	same, none := func(*catalog.Node) {}, func(*catalog.Process) {}
	full := func(n *catalog.Node) { n.Report.Full = true }
	leaving := func(p *catalog.Process) { p.Duty.Leaving = true }
	for _, x := range []struct {
		name string
		st   *catalog.State
		want int
	}{
		{"alone", state(1e6), 1},
		{"even", state(3000, 2000, 1900), 1},
		{"twice as much, but not much", state(1900, 100, 0), 1},
		{"too much", state(9000, 3000, 2000), 3},
		{"full disks", change(state(0, 50, 20), 1, none, full), 3},
		{"full disks everywhere", change(change(state(0, 50), 1, none, full), 2, none, full), 1},
		{"it leaves", change(state(0, 50, 20), 1, leaving, same), 3},
		{"the others leave", change(state(1e6, 0), 2, leaving, same), 1},
		{"the idle one is full", change(state(9000, 3000, 0), 3, none, full), 2},
	} {
		if got := Place(x.st, id(1)); got != id(x.want) {
			t.Errorf("%s: opened at %v, want server %d", x.name, got, x.want)
		}
	}

	if _, _, ok := Uneven(state(4000, 3000, 1500)); ok {
		t.Error("uneven by little")
	}
	from, to, ok := Uneven(state(3000, 20000, 1500))
	if !ok || from.ID != id(2) || to.ID != id(3) {
		t.Errorf("from %v to %v, %v", from.ID, to.ID, ok)
	}
	for _, x := range []struct {
		from, to int64
		work     []int64
		want     int
	}{
		{20000, 1000, []int64{20000}, -1}, // it would only be busy elsewhere
		{20000, 1000, []int64{15000, 3000, 2000}, -1},
		{20000, 1000, []int64{12000, 8000}, 1},
		{20000, 0, []int64{9000, 10000, 1000}, 1},
		{20000, 1000, nil, -1},
		{20000, 1000, []int64{100, 100}, -1},
	} {
		got := Lighter(x.from, x.to, x.work)
		if got != x.want {
			t.Errorf("%v: medium %d goes, want %d", x, got, x.want)
		}
		if got >= 0 && tooMuch(x.to+x.work[got], x.from-x.work[got]) {
			t.Errorf("%v: it would come back", x)
		}
	}
}
