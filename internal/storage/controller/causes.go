package controller

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Cause is a problem that an operator has to act on, with the problems that follow from it.
// Its severity is the worst of them all.
type Cause struct {
	catalog.Problem
	Consequences []catalog.Problem
}

// Causes arranges the problems of a state by cause, the worst first. A problem that several causes
// explain stands beneath the first of them. media is nil if the media were not counted.
// It is a pure function.
func Causes(st *catalog.State, problems []catalog.Problem, media *MediaCount) []Cause {
	t := &tree{st: st, rest: slices.Clone(problems), nodes: map[*Cause][]atoll.NodeID{}}
	t.losses()
	t.servers()
	t.disks()
	t.waits()
	t.network()
	t.redundancy(media)
	for _, p := range t.rest {
		t.causes = append(t.causes, &Cause{Problem: p})
	}
	for _, code := range consequenceOrder {
		t.subordinate(code)
	}
	out := make([]Cause, 0, len(t.causes))
	for _, c := range t.causes {
		slices.SortStableFunc(c.Consequences, func(a, b catalog.Problem) int { return cmp.Compare(weight(b), weight(a)) })
		if len(c.Consequences) > 0 && weight(c.Consequences[0]) > weight(c.Problem) {
			c.Severity = c.Consequences[0].Severity
		}
		out = append(out, *c)
	}
	rank := func(c Cause) int {
		if c.Code == "catalog-no-quorum" { // All else is only as last known.
			return 3
		}
		return weight(c.Problem)
	}
	slices.SortStableFunc(out, func(a, b Cause) int { return cmp.Compare(rank(b), rank(a)) })
	return out
}

// tree holds one run of Causes.
type tree struct {
	st     *catalog.State
	rest   []catalog.Problem // These problems have no place yet.
	causes []*Cause
	nodes  map[*Cause][]atoll.NodeID // A cause keeps these nodes from being read.
}

// take removes the problems that match from the rest, and returns them.
func (t *tree) take(match func(catalog.Problem) bool) (taken []catalog.Problem) {
	t.rest = slices.DeleteFunc(t.rest, func(p catalog.Problem) bool {
		if match(p) {
			taken = append(taken, p)
			return true
		}
		return false
	})
	return taken
}

func hasCode(codes ...string) func(catalog.Problem) bool {
	return func(p catalog.Problem) bool { return slices.Contains(codes, p.Code) }
}

// add adds a cause, which keeps some nodes from being read.
func (t *tree) add(p catalog.Problem, unreadable ...atoll.NodeID) *Cause {
	c := &Cause{Problem: p}
	t.causes = append(t.causes, c)
	t.nodes[c] = unreadable
	return c
}

// explain puts problems beneath c. Most need no fix but that of their cause.
func (c *Cause) explain(problems ...catalog.Problem) {
	for _, p := range problems {
		if !hasCode(string(catalog.DefectInDoubt), string(catalog.DefectLost), "below-min-replicas")(p) {
			p.Fix = ""
		}
		c.Consequences = append(c.Consequences, p)
	}
}

// servers adds a cause for each host with a server that is down.
func (t *tree) servers() {
	down := downServers(t.st, t.rest)
	for _, host := range slices.Sorted(maps.Keys(down)) {
		s, subject := down[host], "server "+host
		if anyProcess(t.st, func(p catalog.Process) bool { return p.Host == host }) {
			subject = "a server on " + host
		}
		c := t.add(catalog.Problem{Code: "server-down", Severity: degraded, Object: host, Text: subject + " is down"}, s.nodes...)
		var ifLost []string
		if len(s.nodes) > 0 {
			c.explain(nodeProblem(t.st, nodeDown, s.nodes...))
			remove := fmt.Sprintf(`"atoll node remove %v"`, s.nodes[0])
			if len(s.nodes) > 1 {
				remove = `"atoll node remove NODE" for each of its nodes`
			}
			ifLost = append(ifLost, remove)
		}
		roles := t.take(func(p catalog.Problem) bool { return isServerDown(p) && s.members[p.Object] })
		for _, p := range roles {
			if name := t.st.ServerName(p.Object); p.Code == "controller-down" {
				ifLost = append(ifLost, fmt.Sprintf(`"atoll controller replace %s NEW"`, name))
			} else {
				ifLost = append(ifLost, fmt.Sprintf(`"atoll certificate revoke %s"`, name))
			}
		}
		c.explain(roles...)
		condition := "if it is lost"
		if len(s.nodes) > 0 { // A server can be down for its data directory or its etcd member alone.
			condition = "it can rejoin with its disks even if its etcd member is damaged; only if its disks are lost too"
		}
		c.Fix = "start it, or repair the network to it; " + condition + ": " + strings.Join(ifLost, " and ")
		if planned := t.take(func(p catalog.Problem) bool { return p.Code == "host-maintenance" && p.Object == host }); len(planned) > 0 {
			c.explain(planned...)
			c.Text, c.Fix = c.Text+" for maintenance", fmt.Sprintf(`start it when the work is done, then run "atoll host resume %s"`, host)
		}
	}
}

// absentServers is what is missing of one host.
type absentServers struct {
	members map[string]bool
	nodes   []atoll.NodeID
}

func isServerDown(p catalog.Problem) bool { return hasCode("controller-down", "gateway-down")(p) }

// downServers finds, by host, the servers that should run and do not: those with a node, and those
// that the problems name.
func downServers(st *catalog.State, problems []catalog.Problem) map[string]*absentServers {
	type server struct{ member, host string }
	runs := map[server]bool{}
	for _, p := range st.Processes {
		runs[server{member: p.Member}], runs[server{host: p.Host}] = true, true
	}
	serverOf := func(n catalog.Node) server {
		if n.Member == "" { // The first release did not record it.
			return server{host: n.Host}
		}
		return server{member: n.Member}
	}
	down := map[string]*absentServers{}
	note := func(host, member string) *absentServers {
		if down[host] == nil {
			down[host] = &absentServers{members: map[string]bool{}}
		}
		if member != "" {
			down[host].members[member] = true
		}
		return down[host]
	}
	for _, id := range sortedNodes(st) {
		if n := st.Nodes[id]; !n.Up && n.State != catalog.NodeRemoved && !runs[serverOf(n)] {
			s := note(n.Host, n.Member)
			s.nodes = append(s.nodes, id)
		}
	}
	for _, p := range problems {
		if !isServerDown(p) {
			continue
		}
		if host := st.ServerHost(p.Object); host != "" {
			note(host, p.Object)
		}
	}
	return down
}

// ServersDown counts the servers that should run and do not.
func ServersDown(st *catalog.State, problems []catalog.Problem) (n int) {
	for _, s := range downServers(st, problems) {
		n += max(1, len(s.members))
	}
	return n
}

// disks adds a cause for each disk that has failed in a running server. The list of problems
// names such disks together.
func (t *tree) disks() {
	t.take(hasCode(nodeDown.code, nodeSilent.code, nodeReadOnly.code))
	explained := map[atoll.NodeID]bool{}
	for _, ids := range t.nodes {
		for _, id := range ids {
			explained[id] = true
		}
	}
	for _, id := range sortedNodes(t.st) {
		n := t.st.Nodes[id]
		own := func(f nodeFault) catalog.Problem {
			p := nodeProblem(t.st, f, id)
			p.Object = "node " + id.String()
			return p
		}
		switch {
		case n.State == catalog.NodeRemoved || explained[id]:
		case !n.Up:
			if c := t.missingDisk(n); c != nil {
				c.explain(own(nodeDown))
				t.nodes[c] = append(t.nodes[c], id)
			} else {
				p := own(nodeDown)
				p.Fix = fmt.Sprintf(`mount its disk, and check its server's log; if the disk is lost: "atoll node remove %v"`, id)
				t.add(p, id)
			}
		case n.Report.Silent:
			t.add(own(nodeSilent), id)
		case n.Report.ReadOnly:
			t.add(own(nodeReadOnly))
		}
	}
}

// missingDisk adds the report of a node's server on its directory as a cause, or returns nil.
func (t *tree) missingDisk(n catalog.Node) *Cause {
	i := slices.IndexFunc(t.rest, func(p catalog.Problem) bool {
		path, here := strings.CutPrefix(p.Object, n.Host+":")
		itsDisk := here && (path == n.Path || n.Path == "")
		return hasCode("disk-missing", "disk-diverged")(p) && p.Severity != note && itsDisk
	})
	if i < 0 {
		return nil
	}
	c := t.add(t.rest[i])
	t.rest = slices.Delete(t.rest, i, i+1)
	return c
}

// waits puts each repair that waits for a node beneath the cause of that node's absence.
func (t *tree) waits() {
	for _, id := range sortedNodes(t.st) {
		h := t.st.Nodes[id].Report.Healing
		if h == nil {
			continue
		}
		if i := slices.IndexFunc(t.causes, func(c *Cause) bool { return slices.Contains(t.nodes[c], h.Stall.Silent) }); i >= 0 {
			t.causes[i].explain(t.take(func(p catalog.Problem) bool { return p.Code == "repair-stalled" && p.Object == "node "+id.String() })...)
		}
	}
}

// network adds one cause for all broken links. Each end of a link reports it, once for each port.
func (t *tree) network() {
	links := t.take(hasCode("link-broken"))
	if len(links) == 0 {
		return
	}
	hostAt, peers := map[string]string{}, map[string]map[string]bool{}
	for _, p := range t.st.Processes {
		hostAt[p.API], hostAt[p.Wire] = p.Host, p.Host
	}
	link := func(from, to string) {
		if peers[from] == nil {
			peers[from] = map[string]bool{}
		}
		peers[from][to] = true
	}
	for _, p := range t.st.Processes {
		for _, address := range p.Unreachable {
			if host, runs := hostAt[address]; runs {
				link(p.Host, host)
				link(host, p.Host)
			}
		}
	}
	hosts := slices.Sorted(maps.Keys(peers))
	where := "among " + listNames(hosts)
	for _, host := range hosts { // One host may be an end of all links.
		elsewhere := func(other string) bool { return other != host && (len(peers[other]) > 1 || !peers[other][host]) }
		if !slices.ContainsFunc(hosts, elsewhere) {
			others := slices.Sorted(maps.Keys(peers[host]))
			where = "between " + host + " and " + listNames(others)
			if len(others) > 1 {
				where = "between " + host + " and each of " + listNames(others)
			}
			break
		}
	}
	t.add(catalog.Problem{Code: "link-broken", Severity: degraded, Text: "the network fails " + where, Fix: links[0].Fix}).explain(links...)
}

// redundancy makes one problem of all that say that data lacks replicas. The list of problems
// has only the media that were written to meanwhile, and names a few of them.
func (t *tree) redundancy(media *MediaCount) {
	listed := t.take(hasCode("replicas-missing", string(catalog.DefectIncomplete)))
	p := catalog.Problem{Code: "replicas-missing", Severity: degraded, Text: textShort, Fix: fixShort(t.st)}
	switch {
	case media != nil && media.Short > 0:
		p.Text = fmt.Sprintf("%d of %d %s fewer replicas than wanted", media.Short, media.Total, atoll.Plural(media.Total, "medium", "media")+atoll.Plural(media.Short, " has", " have"))
		if media.Guessed > 0 {
			p.Text = "up to " + p.Text
		}
	case len(listed) > 0:
	case media != nil || len(t.st.Copies) == 0:
		return
	case !t.anySet(func(set catalog.Copyset) bool { return readableMembers(t.st, set) < len(set.Nodes) }):
		return
	}
	if len(listed) > 0 || slices.ContainsFunc(t.causes, func(c *Cause) bool { return len(t.nodes[c]) > 0 }) {
		t.rest = append(t.rest, p)
	}
}

func (t *tree) anySet(is func(catalog.Copyset) bool) bool {
	for _, set := range t.st.Copysets {
		if is(set) {
			return true
		}
	}
	return false
}

// consequenceOrder lists the problems that others can explain, each after those that can explain it.
var consequenceOrder = []string{
	"server-silent", "no-leader", "controller-cut-off", "node-full", "class-missing", "class-misplaced", "data-unreadable", "shards-unreadable",
	"no-writes", "too-few-nodes", "too-few-for-code", "replicas-not-spread", "shards-on-one-host",
	"replicas-missing", string(catalog.DefectInDoubt), "below-min-replicas", "medium-stalled", "medium-failed", nodeDamaged.code,
}

// subordinate moves the problems with a code beneath their cause, if they have one.
func (t *tree) subordinate(code string) {
	if !slices.ContainsFunc(t.causes, func(c *Cause) bool { return c.Code == code }) {
		return
	}
	cause := t.causeOf(code)
	if cause == nil {
		return
	}
	t.causes = slices.DeleteFunc(t.causes, func(c *Cause) bool {
		follows := c.Code == code && !t.lacksHardware(c.Problem)
		if follows {
			cause.explain(c.Problem)
		}
		return follows
	})
}

// lacksHardware reports whether a problem would remain if all nodes came back, because the cluster
// has too few disks or hosts.
func (t *tree) lacksHardware(p catalog.Problem) bool {
	if p.Code != "class-missing" {
		return p.Fix == fixHosts
	}
	back := &judge{st: WithNodesBack(t.st)}
	back.classes()
	return slices.ContainsFunc(back.problems, func(q catalog.Problem) bool { return keyOf(q) == keyOf(p) })
}

// causeOf returns the cause that best explains the problems with a code, or nil.
func (t *tree) causeOf(code string) *Cause {
	first := func(is func(*Cause) bool) *Cause {
		if i := slices.IndexFunc(t.causes, is); i >= 0 {
			return t.causes[i]
		}
		return nil
	}
	with := func(codes ...string) *Cause { // It finds a code also among the consequences.
		return first(func(c *Cause) bool {
			return hasCode(codes...)(c.Problem) || slices.ContainsFunc(c.Consequences, hasCode(codes...))
		})
	}
	outage := func(of func(catalog.Copyset) bool) *Cause {
		held := map[atoll.NodeID]bool{}
		for _, set := range t.st.Copysets {
			if of(set) {
				for _, id := range set.Nodes {
					held[id] = true
				}
			}
		}
		return first(func(c *Cause) bool {
			return slices.ContainsFunc(t.nodes[c], func(id atoll.NodeID) bool { return held[id] })
		})
	}
	anyOutage := first(func(c *Cause) bool { return len(t.nodes[c]) > 0 })
	switch code {
	case "server-silent":
		return with("catalog-no-quorum")
	case "no-leader":
		return with("catalog-no-quorum", "server-down")
	case "controller-cut-off":
		return with("link-broken")
	case nodeFull.code:
		return with("class-full")
	case "class-misplaced":
		return cmp.Or(with("class-missing", "class-full"), anyOutage)
	case "replicas-not-spread": // Writes and repair use the hosts that are left.
		return cmp.Or(anyOutage, with("link-broken"))
	case "shards-on-one-host":
		return cmp.Or(with("replicas-not-spread"), anyOutage)
	case "data-unreadable", "shards-unreadable":
		return cmp.Or(outage(func(set catalog.Copyset) bool { return readableMembers(t.st, set) < needs(t.st, set) }), with("data-lost"))
	case "no-writes", "too-few-nodes":
		return cmp.Or(anyOutage, with(nodeReadOnly.code, nodeFull.code), with(nodeDraining.code), with("class-missing"))
	case "too-few-for-code", "below-min-replicas":
		return cmp.Or(t.causeOf("too-few-nodes"), with("no-writes", "too-few-nodes"))
	case "replicas-missing":
		return cmp.Or(outage(func(catalog.Copyset) bool { return true }), anyOutage, with("repair-stalled"), with("node-incomplete"), with(nodeReadOnly.code, "no-writes", "too-few-nodes"), with("data-lost"), with("too-few-for-code"))
	case "class-missing", string(catalog.DefectInDoubt):
		return anyOutage
	case nodeDamaged.code:
		return with("node-incomplete")
	case "medium-stalled":
		return cmp.Or(t.causeOf("medium-failed"), with(diskSaturated.code), with(codeProcessorSaturated))
	default: // A medium can also fail by itself, so a loss of redundancy alone does not explain it.
		return cmp.Or(with("catalog-no-quorum"), with("data-unreadable", "shards-unreadable", "no-writes"))
	}
}
