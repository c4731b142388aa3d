package controller

import (
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Events tells what a person would say happened between two states of the cluster.
// It is a pure function.
func Events(old, now *catalog.State) []catalog.Event {
	var out []catalog.Event
	add := func(kind, level, object, format string, args ...any) {
		out = append(out, catalog.Event{Kind: kind, Level: level, Object: object, Text: fmt.Sprintf(format, args...)})
	}
	a, b := Health(old), Health(now)
	down := downServers(now, b.Problems)
	for _, id := range sortedNodes(now) {
		n := now.Nodes[id]
		was, known := old.Nodes[id]
		name := fmt.Sprintf("node %d", id)
		switch is, before := wellness(n), wellness(was); {
		case !known:
			add("node", "", name, "(%s) joined the cluster", diskOf(n))
		case was.State != n.State:
			add("node", "", name, "is %s now", n.State)
		case is == before || n.State == catalog.NodeRemoved:
		case is == "":
			add("node", "", name, "is healthy again")
		default:
			level := "warn"
			if s := down[n.Host]; s != nil && slices.Contains(s.nodes, id) { // The warning is about its server.
				level = ""
			}
			add("node", level, name, "(%s) %s", diskOf(n), is)
		}
	}
	for id, p := range now.Processes {
		if _, was := old.Processes[id]; !was {
			add("server", "", p.Host, "server started (%s, pid %d)", p.API, p.PID)
		}
	}
	for id, p := range old.Processes {
		if _, is := now.Processes[id]; !is {
			level := "warn"
			if down[p.Host] != nil { // The cause "server-down" is the warning.
				level = ""
			}
			add("server", level, p.Host, "server stopped or its lease expired (%s, pid %d)", p.API, p.PID)
		}
	}
	out = append(out, moveEvents(old, now)...)
	before, after := Causes(old, a.Problems, nil), Causes(now, b.Problems, nil)
	out = append(out, begunEvents(before, after)...)
	for _, c := range before {
		if c.Severity != note && !hasOwnEvents(c.Problem) && resolved(c, old, now, after) {
			add("health", "", "", "resolved: %s", c.Text)
		}
	}
	if a.Grade != b.Grade {
		level, why := "warn", ""
		if b.Grade == Healthy {
			level = ""
		} else if b.Grade == Critical {
			level = "error"
		}
		if b.Grade != Healthy && len(after) > 0 {
			why = ": " + after[0].Text
		}
		add("health", level, "", "the cluster is %s%s", b.Grade, why)
	}
	return out
}

// hasOwnEvents reports whether a problem is the state of a node, whose changes are events already.
func hasOwnEvents(p catalog.Problem) bool { return strings.HasPrefix(p.Code, "node-") }

// begunEvents tells of new causes, and of new consequences that are critical.
func begunEvents(old, now []Cause) (out []catalog.Event) {
	causes, consequences := map[problemKey]bool{}, map[problemKey]bool{}
	for _, c := range old {
		causes[keyOf(c.Problem)] = true
		for _, p := range c.Consequences {
			consequences[keyOf(p)] = true
		}
	}
	levels := [...]string{"", "warn", "error"}
	for _, c := range now {
		if !causes[keyOf(c.Problem)] && !hasOwnEvents(c.Problem) {
			out = append(out, catalog.Event{Kind: "health", Level: levels[weight(c.Problem)], Text: c.Text + "; fix: " + c.Fix})
		}
		for _, p := range c.Consequences {
			if p.Severity == critical && !causes[keyOf(p)] && !consequences[keyOf(p)] {
				out = append(out, catalog.Event{Kind: "health", Level: "error", Text: p.Text + "; cause: " + c.Text})
			}
		}
	}
	return out
}

// resolved reports whether a cause of the old state is over. That it is no longer listed is not enough:
// its witness may be gone, a worse problem may have taken its place, or it may only be counted now.
func resolved(c Cause, old, now *catalog.State, causes []Cause) bool {
	continues := func(p catalog.Problem) bool {
		switch {
		case keyOf(p) == keyOf(c.Problem):
			return true
		case strings.HasPrefix(c.Code, "too-few-"):
			return p.Code == "no-writes"
		case isMediumDown(c.Problem) && isMediumDown(p) && !(p.Private && c.Private): // One of the two counts media without naming them.
			return true
		}
		return (c.Private || strings.HasPrefix(c.Code, "class-")) && p.Object == c.Object && p.Severity != note
	}
	for _, other := range causes {
		if continues(other.Problem) || slices.ContainsFunc(other.Consequences, continues) {
			return false
		}
	}
	if c.Code == "server-down" {
		return anyProcess(now, func(p catalog.Process) bool { return p.Host == c.Object })
	}
	for key, d := range old.Defects {
		if _, stays := now.Defects[key]; string(key.Code) == c.Code && (!c.Private || defectProblem(old, key, d).Object == c.Object) && stays {
			return false
		}
	}
	for id := range old.Processes {
		if _, stays := now.Processes[id]; !stays {
			return false
		}
	}
	for id, n := range old.Nodes {
		if after := now.Nodes[id]; n.Up && !after.Up && after.State != catalog.NodeRemoved {
			return false
		}
	}
	return true
}

// wellness says what is wrong with a node, empty for nothing.
func wellness(n catalog.Node) string {
	switch {
	case !n.Up:
		return "is down"
	case n.Report.Silent:
		return "does not answer"
	case n.Report.ReadOnly:
		return "had disk errors and is read-only"
	case n.Report.Full:
		return "is full"
	}
	return ""
}

// moveEvents tells of copysets' members that began or ceased to be replaced, by
// node and not by set, of which there may be hundreds.
func moveEvents(old, now *catalog.State) []catalog.Event {
	type leg struct {
		old, new atoll.NodeID
		why      catalog.MoveReason
	}
	sets := func(st *catalog.State) map[leg][]atoll.CopysetID {
		ids := map[leg][]atoll.CopysetID{}
		for id, set := range st.Copysets {
			for _, m := range set.Moves {
				l := leg{m.Old, m.New, m.Why}
				ids[l] = append(ids[l], id)
			}
		}
		return ids
	}
	before, after := sets(old), sets(now)
	var out []catalog.Event
	add := func(l leg, verb string) {
		work := "adding missing replicas"
		if l.old != 0 {
			work = fmt.Sprintf("replacing node %d", l.old)
		}
		out = append(out, catalog.Event{Kind: "move", Object: fmt.Sprintf("node %d", l.new), Text: fmt.Sprintf("%s %s (%s)", verb, work, l.why)})
	}
	for l := range after {
		if before[l] == nil {
			add(l, "starts")
		}
	}
	for l, ids := range before {
		cancelled := func(id atoll.CopysetID) bool {
			set, exists := now.Copysets[id]
			return exists && !slices.Contains(set.Nodes, l.new)
		}
		switch {
		case after[l] != nil:
		case slices.ContainsFunc(ids, cancelled):
			add(l, "stopped")
		default:
			add(l, "finished")
		}
	}
	slices.SortFunc(out, func(a, b catalog.Event) int {
		return slices.Compare([]string{a.Object, a.Text}, []string{b.Object, b.Text})
	})
	return out
}
