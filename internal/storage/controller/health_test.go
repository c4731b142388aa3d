package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// inUse is a healthy cluster of four hosts with media on nodes 1 to 3.
func inUse() *catalog.State {
	st := cluster(4)
	st.Leaders, st.Copies[3] = map[string]atoll.UUID{office: {1}}, true
	set(st, 1, 1, 2, 3)
	return st
}

func coded(st *catalog.State) { st.Codes = map[catalog.Code]bool{{Data: 2, Parity: 1}: true} }

// Whatever keeps a medium from being read, written or redundant is listed, with a fix.
func TestProblems(t *testing.T) {
	defects := func(code catalog.DefectCode, n int) func(*catalog.State) {
		return func(st *catalog.State) {
			st.Defects = map[catalog.DefectKey]catalog.Defect{}
			for i := range n {
				st.Defects[catalog.DefectKey{Medium: atoll.MediumID(i + 1), Code: code}] = catalog.Defect{Name: fmt.Sprint("m", i)}
			}
		}
	}
	for want, edit := range map[string]func(*catalog.State){
		"healthy": func(st *catalog.State) { // A node that has just registered is not full.
			change(st, 4, func(n *catalog.Node) { n.Report = catalog.NodeReport{} })
		},
		"degraded replicas-not-spread": func(st *catalog.State) {
			change(st, 2, func(n *catalog.Node) { n.Host = "h1" })
		},
		"degraded replicas-missing": func(st *catalog.State) { set(st, 2, 1) },
		"critical no-writes node-down": func(st *catalog.State) {
			down(st, 2, 0)
			down(st, 3, 0)
			down(st, 4, 0)
		},
		"critical shards-unreadable node-down too-few-for-code too-few-nodes": func(st *catalog.State) {
			coded(st)
			down(st, 2, 0)
			down(st, 3, 0)
		},
		"degraded shards-on-one-host few-hosts": func(st *catalog.State) {
			coded(st)
			change(st, 2, func(n *catalog.Node) { n.Host = "h1" })
			change(st, 4, func(n *catalog.Node) { n.Host = "h3" })
		},
		"critical medium-damaged": defects(catalog.DefectDamaged, 1),
		"healthy medium-repaired": defects(catalog.DefectRepaired, 1),
		"degraded" + strings.Repeat(" medium-incomplete", namedDefects+1): defects(catalog.DefectIncomplete, 100),
		"critical catalog-no-space": func(st *catalog.State) {
			p := catalog.Process{Problems: []catalog.Problem{{Code: "catalog-no-space", Severity: critical, Fix: "wait"}}}
			st.Processes = map[atoll.UUID]catalog.Process{{1}: p, {2}: p}
		},
	} {
		st := inUse()
		edit(st)
		h := Health(st)
		got := string(h.Grade)
		for _, p := range h.Problems {
			if got += " " + p.Code; p.Fix == "" || strings.Contains(p.Fix, "NODE") {
				t.Errorf("%s has the fix %q", p.Code, p.Fix)
			}
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestProblemsBeginAndEndInEvents(t *testing.T) {
	well, ill := inUse(), inUse()
	set(ill, 2, 1)
	has := func(events []catalog.Event, text string) bool {
		return slices.ContainsFunc(events, func(e catalog.Event) bool { return strings.HasPrefix(e.Text, text) })
	}
	if got := Events(well, ill); !has(got, "some data has fewer replicas than wanted; fix: ") {
		t.Errorf("begin: %v", got)
	}
	if got := Events(ill, well); !has(got, "resolved: some data has fewer") {
		t.Errorf("end: %v", got)
	}
}

// Shards without parity left are repaired as soon as a lone replica, and the node that they
// cannot do without is not removed.
func TestShardsWithoutRedundancyAreUrgent(t *testing.T) {
	st := inUse()
	down(st, 3, urgent)
	if got := show(planRepair(st, noon, 0)); got != "" {
		t.Errorf("with two replicas left: %q", got)
	}
	coded(st)
	st.Copysets[1] = catalog.Copyset{ID: 1, Nodes: st.Copysets[1].Nodes, Data: 2}
	if got := show(planRepair(st, noon, 0)); got != "1 3>4 lost" {
		t.Errorf("with two of 2+1 shards left: %q", got)
	}
	down(st, 2, urgent)
	if err := MayRemove(st, 2); err == nil {
		t.Error("a node may be removed although only one shard would be left")
	}
}

func TestRevisedPolicy(t *testing.T) {
	st := cluster(3)
	for id := range st.Nodes { // The nodes joined an hour apart.
		change(st, id, func(n *catalog.Node) { n.Created = noon.Add(time.Duration(id) * time.Hour) })
	}
	few, chosen := catalog.OriginFewNodes, catalog.OriginChosen
	for _, c := range []struct {
		nodesThen, configured int
		have, want            catalog.Policy
	}{
		{1, 0, catalog.Policy{Replicas: 1, Origin: few}, catalog.Policy{Replicas: 3}},
		{1, 2, catalog.Policy{Replicas: 1, Origin: few}, catalog.Policy{Replicas: 2, Origin: few}},
		{1, 0, catalog.Policy{Replicas: 1, Origin: chosen}, catalog.Policy{Replicas: 1, Origin: chosen}},
		{2, 0, catalog.Policy{Replicas: 2}, catalog.Policy{Replicas: 3}},
		{3, 0, catalog.Policy{Replicas: 2}, catalog.Policy{Replicas: 2, Origin: chosen}},
		{2, 0, catalog.Policy{Replicas: 2, Data: 1, Parity: 1}, catalog.Policy{Replicas: 2, Data: 1, Parity: 1}},
	} {
		m := catalog.Medium{Policy: c.have, Created: noon.Add(time.Duration(c.nodesThen)*time.Hour + time.Minute)}
		if got := RevisedPolicy(st, m, m, c.configured); got != c.want {
			t.Errorf("%+v made with %d nodes: got %+v, want %+v", c.have, c.nodesThen, got, c.want)
		}
	}
}
