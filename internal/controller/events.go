package controller

import (
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Events tells what a person would say happened between two states of the cluster.
// It is a pure function.
func Events(old, now *catalog.State) []catalog.Event {
	var out []catalog.Event
	add := func(kind, level, object, format string, args ...any) {
		out = append(out, catalog.Event{Kind: kind, Level: level, Object: object, Text: fmt.Sprintf(format, args...)})
	}
	for _, id := range sortedNodes(now) {
		n := now.Nodes[id]
		was, known := old.Nodes[id]
		name := fmt.Sprintf("node %d", id)
		switch is, before := wellness(n), wellness(was); {
		case !known:
			add("node", "", name, "joined the cluster from %s", n.Host)
		case was.State != n.State:
			add("node", "", name, "is %s now", n.State)
		case is == before || n.State == catalog.NodeRemoved:
		case is == "":
			add("node", "", name, "is healthy again")
		default:
			add("node", "warn", name, "%s", is)
		}
	}
	for id, p := range now.Processes {
		if _, was := old.Processes[id]; !was {
			add("server", "", p.Host, "server started (%s, pid %d)", p.API, p.PID)
		}
	}
	for id, p := range old.Processes {
		if _, is := now.Processes[id]; !is {
			add("server", "warn", p.Host, "server stopped or its lease expired (%s, pid %d)", p.API, p.PID)
		}
	}
	out = append(out, moveEvents(old, now)...)
	a, b := Health(old), Health(now)
	out = append(out, ProblemEvents(a.Problems, b.Problems)...)
	if a.Grade != b.Grade {
		level, why := "warn", ""
		if b.Grade == Healthy {
			level = ""
		} else if b.Grade == Critical {
			level = "error"
		}
		if len(b.Reasons) > 0 {
			why = ": " + b.Reasons[0]
		}
		add("health", level, "", "the cluster is %s%s", b.Grade, why)
	}
	return out
}

// ProblemEvents tells which problems began and which ended between two lists. Those of
// nodes are left out, as each node has events of its own.
func ProblemEvents(old, now []catalog.Problem) (out []catalog.Event) {
	only := func(list, other []catalog.Problem) []catalog.Problem {
		return slices.DeleteFunc(slices.Clone(list), func(p catalog.Problem) bool {
			return strings.HasPrefix(p.Code, "node-") || slices.ContainsFunc(other, func(q catalog.Problem) bool { return keyOf(q) == keyOf(p) })
		})
	}
	levels := [...]string{"", "warn", "error"}
	for _, p := range only(now, old) {
		out = append(out, catalog.Event{Kind: "health", Level: levels[weight(p)], Text: p.Text + "; fix: " + p.Fix})
	}
	for _, p := range only(old, now) {
		if p.Severity != note {
			out = append(out, catalog.Event{Kind: "health", Text: "resolved: " + p.Text})
		}
	}
	return out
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
	count := func(st *catalog.State) map[leg]int {
		n := map[leg]int{}
		for _, set := range st.Copysets {
			for _, m := range set.Moves {
				n[leg{m.Old, m.New, m.Why}]++
			}
		}
		return n
	}
	before, after := count(old), count(now)
	var out []catalog.Event
	add := func(l leg, text string) {
		from := "a missing member"
		if l.old != 0 {
			from = fmt.Sprintf("node %d", l.old)
		}
		out = append(out, catalog.Event{Kind: "move", Object: fmt.Sprintf("node %d", l.new), Text: fmt.Sprintf("%s %s (%s)", text, from, l.why)})
	}
	for l := range after {
		if before[l] == 0 {
			add(l, "starts replacing")
		}
	}
	for l := range before {
		if after[l] == 0 {
			add(l, "finished or abandoned replacing")
		}
	}
	slices.SortFunc(out, func(a, b catalog.Event) int {
		return slices.Compare([]string{a.Object, a.Text}, []string{b.Object, b.Text})
	})
	return out
}
