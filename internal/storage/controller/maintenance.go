package controller

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Absence is what would follow if a host went down.
type Absence struct {
	Obstacles []string // The cluster cannot spare the host for these reasons.
	Warnings  []string // It would go on, with less in reserve.
}

// JudgeAbsence reports whether the cluster can spare a host, while those in maintenance are away too.
// voters are the servers whose etcd members vote; there are none with an external etcd. minReplicas is as in Availability.
func JudgeAbsence(st *catalog.State, host string, voters []string, minReplicas int) (a Absence) {
	rest := without(st, func(h string) bool { return h == host || st.Maintenance.Has(h) })
	a.judgeQuorum(rest, voters)
	if anyProcess(st, isGateway) && !anyProcess(rest, isGateway) {
		a.Obstacles = append(a.Obstacles, "no gateway would be left to serve the media")
	}
	if nodes := HostNodes(st, host); len(nodes) > 0 {
		data := judgeGateways(rest, nodes, minReplicas)
		a.Obstacles, a.Warnings = append(a.Obstacles, data.Obstacles...), append(a.Warnings, data.Warnings...)
	}
	for _, id := range HostNodes(st, host) {
		if gone(st.Nodes[id]) {
			a.Warnings = append(a.Warnings, fmt.Sprintf(`%s is down, and its repair waits too; if it is lost, run "atoll node drain %v"`, nodeNames(st, id), id))
		}
	}
	if others := slices.DeleteFunc(st.Maintenance.Hosts(), func(h string) bool { return h == host }); len(others) > 0 && len(a.Obstacles) > 0 {
		a.Obstacles = append(a.Obstacles, "hosts in maintenance count as down: "+strings.Join(others, ", "))
	}
	return a
}

// judgeQuorum adds an obstacle unless a majority of the voters run in rest and reach each other.
func (a *Absence) judgeQuorum(rest *catalog.State, voters []string) {
	running := map[string]*catalog.Process{}
	for _, p := range rest.Processes {
		if slices.Contains(voters, p.Member) {
			running[p.Member] = &p
		}
	}
	// Probes do not cover etcd's port, but a controller reports that it is cut off there.
	cutOff := func(p *catalog.Process) bool { return slices.ContainsFunc(p.Problems, hasCode("controller-cut-off")) }
	linked := maxLinked(slices.DeleteFunc(slices.Collect(maps.Values(running)), cutOff))
	switch {
	case len(voters) == 0:
	case len(running) <= len(voters)/2:
		a.Obstacles = append(a.Obstacles, fmt.Sprintf("%d of %d controllers would run, which is no quorum", len(running), len(voters)))
	case linked <= len(voters)/2:
		a.Obstacles = append(a.Obstacles, fmt.Sprintf("broken links would leave only %d of %d controllers connected, which is no quorum", linked, len(voters)))
	}
}

// maxLinked returns the size of the largest group of servers that all reach each other. It tries
// every group, which suits the few controllers.
func maxLinked(servers []*catalog.Process) (size int) {
	for i, p := range servers {
		peers := slices.DeleteFunc(slices.Clone(servers[i+1:]), func(q *catalog.Process) bool { return !p.Linked(q) })
		size = max(size, 1+maxLinked(peers))
	}
	return size
}

// judgeGateways is judgeData for the gateway that is best off, with the nodes that it cannot reach as down.
func judgeGateways(rest *catalog.State, nodes []atoll.NodeID, minReplicas int) (best Absence) {
	connected := func(p catalog.Process) bool { return isGateway(p) && len(p.Unreachable) == 0 }
	if anyProcess(rest, connected) || !anyProcess(rest, isGateway) {
		best.judgeData(rest, nodes, minReplicas)
		return best
	}
	var all []Absence
	for _, p := range rest.Processes {
		if !isGateway(p) {
			continue
		}
		view := *rest
		view.Nodes = maps.Clone(rest.Nodes)
		for id, n := range view.Nodes {
			n.Up = n.Up && p.Reaches(n.Addr)
			view.Nodes[id] = n
		}
		var a Absence
		a.judgeData(&view, nodes, minReplicas)
		all = append(all, a)
	}
	return slices.MinFunc(all, func(a, b Absence) int { return len(a.Obstacles) - len(b.Obstacles) })
}

// judgeData adds what becomes of the data when the nodes are down, as they are in rest.
func (a *Absence) judgeData(rest *catalog.State, nodes []atoll.NodeID, minReplicas int) {
	h := &judge{st: rest}
	h.nodes()
	h.copysets()
	h.incomplete()
	for _, p := range h.problems {
		if p.Severity == critical {
			a.Obstacles = append(a.Obstacles, "without it, "+p.Text)
		} else if strings.HasPrefix(p.Code, "too-few-") {
			a.Warnings = append(a.Warnings, "without it, "+p.Text)
		}
	}
	switch writable := rest.CountReplicas(takes); {
	case writable < clusterMinimum(rest):
		a.Obstacles = append(a.Obstacles, "without it, writes would wait for the cluster's min-replicas")
	case writable < minReplicas:
		a.Obstacles = append(a.Obstacles, fmt.Sprintf("without it, writes would wait in the media whose min-replicas is above %d", writable))
	}
	incomplete := countDefects(rest, catalog.DefectIncomplete)
	if incomplete > 0 { // The host may have the only replica of some segment.
		a.Obstacles = append(a.Obstacles, fmt.Sprintf("%d %s replicas that repair has yet to make", incomplete, atoll.Plural(incomplete, "medium lacks", "media lack")))
	}
	for _, id := range sortedNodes(rest) {
		if n := rest.Nodes[id]; damageOf(n) != nil && readable(n) && !n.Report.ReadOnly {
			a.Obstacles = append(a.Obstacles, nodeNames(rest, id)+" has missing or damaged replicas that repair has yet to make whole")
		}
	}
	for _, set := range rest.Copysets {
		here := slices.ContainsFunc(set.Nodes, func(id atoll.NodeID) bool { return slices.Contains(nodes, id) })
		if here && readableMembers(rest, set) == needs(rest, set) {
			a.Warnings = append(a.Warnings, "without it, some data may have no redundancy left")
			break
		}
	}
}

// without returns the state as it would be with some hosts down.
func without(st *catalog.State, away func(host string) bool) *catalog.State {
	rest := *st
	rest.Nodes, rest.Processes = maps.Clone(st.Nodes), maps.Clone(st.Processes)
	maps.DeleteFunc(rest.Processes, func(_ atoll.UUID, p catalog.Process) bool { return away(p.Host) })
	for id, n := range rest.Nodes {
		if away(n.Host) {
			n.Up, n.Report = false, catalog.NodeReport{}
			rest.Nodes[id] = n
		}
	}
	return &rest
}

func anyProcess(st *catalog.State, is func(catalog.Process) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(st.Processes)), is)
}

// maintenance notes the hosts in maintenance.
func (h *judge) maintenance() {
	for _, host := range h.st.Maintenance.Hosts() {
		h.add(note, "host-maintenance", fmt.Sprintf(`it ends by itself, or with "atoll host resume %s"`, host),
			"host %s is in maintenance until %s UTC: it gets no media, and its absence starts no repair",
			host, h.st.Maintenance[host].UTC().Format(time.DateTime)).Object = host
	}
}
