package service

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

// degradedState has the nodes 1 to 5, of which 3 is down and 5 is taking its place in copyset 2.
func degradedState() *catalog.State {
	st := &catalog.State{Nodes: map[atoll.NodeID]catalog.Node{}, Copysets: map[atoll.CopysetID]catalog.Copyset{
		1: {Nodes: []atoll.NodeID{1, 2, 4}},
		2: {Nodes: []atoll.NodeID{1, 2, 3}, Moves: []catalog.Move{{Old: 3, New: 5, Why: catalog.MoveLost}}},
		3: {Nodes: []atoll.NodeID{4}},
	}}
	for id := range atoll.NodeID(5) {
		st.Nodes[id+1] = catalog.Node{ID: id + 1, State: catalog.NodeActive, Up: id+1 != 3}
	}
	return st
}

func TestHealthOfReplicas(t *testing.T) {
	code, first := catalog.Code{Data: 2, Parity: 1}, []atoll.NodeID{1}
	for _, c := range []struct {
		placed []medium.Placement
		want   string // want has the tolerated failures and the problems.
	}{
		{[]medium.Placement{{Copyset: 1}}, "2"},
		{[]medium.Placement{{Copyset: 1}, {Copyset: 2}}, "1 degraded"},
		{[]medium.Placement{{Copyset: 2, Unverified: first}}, "0 degraded"},
		{[]medium.Placement{{Copyset: 1, Unverified: []atoll.NodeID{1, 2, 4}}}, "0 degraded"},
		{[]medium.Placement{{Copyset: 2, Unverified: []atoll.NodeID{1, 2, 3}}}, "0 degraded"},
		{[]medium.Placement{{Copyset: 2, Unverified: []atoll.NodeID{1, 2}}}, "-1 critical"},
		{[]medium.Placement{{Copyset: 1, Code: code, Unverified: []atoll.NodeID{1, 2, 4}}}, "-2 critical"},
		{[]medium.Placement{{Copyset: 3}}, "0 degraded"},
		{[]medium.Placement{{Copyset: 3, Inherited: true}}, "0"},
		{[]medium.Placement{{Copyset: 1, Code: code}}, "1"},
		{[]medium.Placement{{Copyset: 2, Code: code}}, "0 degraded"},
		{[]medium.Placement{{Copyset: 2, Code: code, Unverified: first}}, "-1 critical"},
	} {
		for i := range c.placed {
			c.placed[i].Segments = 1
		}
		var out atollv1.GetMediumHealthResponse
		problems := describeReplicas(&out, degradedState(), catalog.Policy{Replicas: 3}, c.placed)
		got := fmt.Sprint(out.GetTolerates())
		for _, p := range problems {
			got += " " + string(p.Severity)
		}
		if got != c.want {
			t.Errorf("%+v: %s, want %s", c.placed, got, c.want)
		}
	}
}

func TestNodesOfReplicas(t *testing.T) {
	var out atollv1.GetMediumHealthResponse
	describeReplicas(&out, degradedState(), catalog.Policy{Replicas: 3}, []medium.Placement{
		{Copyset: 1, Segments: 1, NodeBytes: 10, Unverified: []atoll.NodeID{2}}, {Copyset: 2, Segments: 2, NodeBytes: 5}, {Copyset: 3, Segments: 7, Inherited: true},
	})
	var got []string
	for _, n := range out.Nodes {
		got = append(got, fmt.Sprintln(n.Id, n.Condition, n.Bytes, n.Segments, n.Unverified, n.Incoming, n.Outgoing, n.Inherited))
	}
	if got, want := strings.Join(got, ""), "1 up 15 3 0 0 0 0\n2 up 15 3 1 0 0 0\n3 down 5 2 0 0 2 0\n4 up 10 1 0 0 0 7\n5 up 0 0 0 2 0 0\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// A medium that is slow to open, or busy, has not failed.
func TestFailuresOfMedia(t *testing.T) {
	for err, want := range map[error]string{
		atoll.ErrUnavailable: "missing nodes", atoll.ErrNoSpace: "free space", atoll.ErrCorrupt: "verify",
		atoll.ErrTimeout: "", context.DeadlineExceeded: "", atoll.ErrBusy: "", atoll.ErrFenced: "",
	} {
		if p, failed := failureOf(fmt.Errorf("open: %w", err)); failed != (want != "") || !strings.Contains(p.Fix, want) {
			t.Errorf("%v: %+v, %v", err, p, failed)
		}
	}
}

func TestIncomingMoves(t *testing.T) {
	st, node := degradedState(), &atollv1.Node{Id: 5}
	st.Copysets[4] = st.Copysets[2]
	st.Copysets[5] = catalog.Copyset{Moves: []catalog.Move{{New: 5, Why: catalog.MoveShort}}}
	moves(st, []*atollv1.Node{node})
	got := ""
	for _, m := range node.Incoming {
		got += fmt.Sprintln(m.From, m.Reason, m.Copysets)
	}
	if got != "0 short 1\n3 lost 2\n" {
		t.Errorf("got\n%s", got)
	}
}
