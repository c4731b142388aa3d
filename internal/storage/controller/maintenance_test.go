package controller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// withGateways gives each node's host a server, whose member name is the host's.
func withGateways(st *catalog.State) *catalog.State {
	st.Processes = map[atoll.UUID]catalog.Process{}
	for id, n := range st.Nodes {
		p := catalog.Process{ID: atoll.UUID{byte(id)}, Host: n.Host, Member: n.Host, API: "api", Wire: n.Host, Roles: []string{gatewayRole}, Level: catalog.Level}
		st.Processes[p.ID] = p
	}
	return st
}

// cutLink has the server of one node report that it cannot reach those of others.
func cutLink(st *catalog.State, from byte, to ...atoll.NodeID) {
	p := st.Processes[atoll.UUID{from}]
	for _, id := range to {
		change(st, id, func(n *catalog.Node) { n.Addr = n.Host })
		p.Unreachable = append(p.Unreachable, st.Nodes[id].Addr)
	}
	st.Processes[p.ID] = p
}

func TestJudgeAbsence(t *testing.T) {
	for name, c := range map[string]struct {
		change            func(*catalog.State)
		obstacle, warning string
	}{
		"healthy":                {change: func(*catalog.State) {}},
		"a controller is down":   {change: func(st *catalog.State) { delete(st.Processes, atoll.UUID{2}) }, obstacle: "1 of 3 controllers"},
		"another in maintenance": {change: func(st *catalog.State) { st.Maintenance = catalog.Maintenance{"h3": noon} }, obstacle: "count as down: h3", warning: "no redundancy"},
		"a disk is down":         {change: func(st *catalog.State) { down(st, 2, 0) }, warning: "no redundancy"},
		"its own disk is down":   {change: func(st *catalog.State) { down(st, 1, 0) }, warning: "its repair waits too"},
		"no spare node":          {change: func(st *catalog.State) { down(st, 4, 0) }, warning: "some media need 3 replicas"},
		"the only replica":       {change: func(st *catalog.State) { set(st, 2, 1) }, obstacle: "cannot be read"},
		"too few to write":       {change: func(st *catalog.State) { down(st, 2, 0); down(st, 4, 0) }, obstacle: "cannot be written", warning: "no redundancy"},
		"the last gateway": {change: func(st *catalog.State) {
			st.Processes = map[atoll.UUID]catalog.Process{{1}: st.Processes[atoll.UUID{1}]}
		}, obstacle: "no gateway"},
		"the other controllers are apart": {change: func(st *catalog.State) { cutLink(st, 2, 3) }, obstacle: "1 of 3 controllers"},
		"its own link is broken":          {change: func(st *catalog.State) { cutLink(st, 2, 1) }},
		"only etcd's port is blocked": {change: func(st *catalog.State) {
			p := st.Processes[atoll.UUID{3}]
			p.Problems = []catalog.Problem{{Code: "controller-cut-off"}}
			st.Processes[p.ID] = p
		}, obstacle: "1 of 3 controllers"},
		"no other gateway reaches a replica": {change: func(st *catalog.State) {
			set(st, 2, 1, 4)
			cutLink(st, 2, 4)
			cutLink(st, 3, 4)
			cutLink(st, 4, 2, 3)
		}, obstacle: "cannot be read", warning: "some media need 3 replicas"},
		"a medium lacks replicas": {change: func(st *catalog.State) {
			st.Defects[catalog.DefectKey{Code: catalog.DefectIncomplete}] = catalog.Defect{}
		}, obstacle: "1 medium lacks"},
	} {
		st := withGateways(cluster(4))
		st.Copies[3], st.Defects = true, map[catalog.DefectKey]catalog.Defect{}
		set(st, 1, 1, 2, 3)
		c.change(st)
		a := JudgeAbsence(st, "h1", []string{"h1", "h2", "h3"}, 0)
		has := func(list []string, text string) bool {
			return strings.Contains(fmt.Sprint(list), text) && (len(list) == 0) == (text == "")
		}
		if !has(a.Obstacles, c.obstacle) || !has(a.Warnings, c.warning) {
			t.Errorf("%s: %+v", name, a)
		}
	}
}

func TestMaintenanceHoldsRepairAndMedia(t *testing.T) {
	st := withGateways(cluster(5))
	set(st, 1, 1, 2, 3)
	st.Maintenance = catalog.Maintenance{"h1": noon.Add(time.Hour)}
	if here := (atoll.UUID{1}); Place(st, here) == here {
		t.Error("a medium is opened on the host")
	}
	if p, _ := Heir(st, atoll.UUID{2}, nil); p.Host == "h1" {
		t.Error("a medium is handed to the host")
	}
	down(st, 1, time.Hour)
	if got := show(planRepair(st, noon, 0)); got != "" {
		t.Errorf("in maintenance: %s", got)
	}
	down(st, 2, urgent)
	if got := show(planRepair(st, noon, 0)); !strings.HasPrefix(got, "1 2>") {
		t.Errorf("another host has failed: %s", got)
	}
	st.Maintenance = nil
	if got := show(planRepair(st, noon, 0)); !strings.HasPrefix(got, "1 1>") {
		t.Errorf("afterwards: %s", got)
	}
}
