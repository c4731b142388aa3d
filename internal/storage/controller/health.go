package controller

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Grade is how well the cluster is, in one word.
type Grade string

// Grades.
const (
	Healthy  Grade = "healthy"  // every medium can be read and written, and has its redundancy
	Degraded Grade = "degraded" // everything works, with less in reserve
	Critical Grade = "critical" // some data cannot be read or written
)

// Summary is the health of the cluster and why it is not better.
type Summary struct {
	Grade    Grade             `json:"grade"`
	Problems []catalog.Problem `json:"problems,omitempty"` // the worst first
	Reasons  []string          `json:"reasons,omitempty"`  // the texts of those that lower the grade
	Notes    []string          `json:"notes,omitempty"`    // the texts of the others
}

// Health judges the cluster by its state: what nodes and servers report, who is missing,
// and the defects found in media. It is a pure function, and the one source of status,
// doctor, /healthz, events and metrics. own are problems that the state does not have yet.
func Health(st *catalog.State, own ...catalog.Problem) Summary {
	h := &judge{st: st, problems: slices.Clone(own)}
	if st.Restored != nil && st.Restored.Reverted {
		h.add(critical, "restoring", `start the servers of all nodes ("atoll node ls"); for one that is lost: "atoll node remove NODE --lost"`,
			"the metadata went back in time and is being reconciled with the nodes; media open once all nodes are up")
	} else if st.Restored != nil {
		h.add(critical, "restoring", `start the servers of all nodes ("atoll node ls")`,
			"the metadata was restored from a backup and is being reconciled with the nodes; media open once all nodes are up")
	}
	h.problems = append(h.problems, RecoveryProblems(st)...)
	h.retired()
	h.nodes()
	h.links()
	h.copysets()
	h.incomplete()
	h.damage()
	h.moves()
	h.stalls()
	h.domains()
	h.hostNames()
	h.classes()
	h.slow()
	h.saturation()
	h.defects()
	h.mirrors()
	h.upgrade()
	h.maintenance()
	if st.Leaders[office].IsZero() {
		h.add(degraded, "no-leader", `start a server with the controller role ("atoll controller ls")`, "no controller is elected")
	}
	byID := func(a, b atoll.UUID) int { return slices.Compare(a[:], b[:]) }
	for _, id := range slices.SortedFunc(maps.Keys(st.Processes), byID) {
		h.problems = append(h.problems, st.Processes[id].Problems...)
	}
	return Summarize(slices.DeleteFunc(h.problems, func(p catalog.Problem) bool { // The leader takes seconds to withdraw these.
		return isServerDown(p) && anyProcess(st, func(q catalog.Process) bool { return q.Member == p.Object })
	}))
}

// Summarize sorts problems, the worst first, and grades them. Of those with the same code
// and object it keeps the first.
func Summarize(problems []catalog.Problem) Summary {
	s := Summary{Grade: Healthy}
	seen := map[problemKey]bool{}
	for _, p := range problems {
		if !seen[keyOf(p)] {
			seen[keyOf(p)] = true
			s.Problems = append(s.Problems, p)
		}
	}
	slices.SortStableFunc(s.Problems, func(a, b catalog.Problem) int { return cmp.Compare(weight(b), weight(a)) })
	for _, p := range s.Problems {
		if p.Severity == note {
			s.Notes = append(s.Notes, p.Text)
			continue
		}
		s.Reasons = append(s.Reasons, p.Text)
		if p.Severity == critical {
			s.Grade = Critical
		} else if s.Grade == Healthy {
			s.Grade = Degraded
		}
	}
	return s
}

const (
	note     = catalog.SeverityNote
	degraded = catalog.SeverityDegraded
	critical = catalog.SeverityCritical
)

// problemKey identifies a problem over time.
type problemKey struct{ code, object string }

func keyOf(p catalog.Problem) problemKey { return problemKey{p.Code, p.Object} }

// weight orders severities. One that a newer server reports counts as degraded.
func weight(p catalog.Problem) int {
	switch p.Severity {
	case note:
		return 0
	case critical:
		return 2
	}
	return 1
}

// tightUse is how full a node is when status begins to warn.
const tightUse = 0.85

// Advice that several problems share.
const (
	fixSpace = `delete data and empty the trash with "atoll trash purge --all", or add a disk: "atoll node add DIR"`
	fixNodes = `bring back the nodes that "atoll node ls" shows as not up, or add a disk: "atoll node add DIR"`
	fixHosts = `join a server on another host: "atoll token create", then "atoll server --join"`
	fixApart = `they are moved apart automatically while all nodes are reachable and have free space; "atoll node ls" shows the progress`
	fixWait  = `repair is automatic while there are nodes with free space; "atoll node ls" shows its progress`
)

const textShort = "some data has fewer replicas than wanted"

// judge holds one run of Health.
type judge struct {
	st       *catalog.State
	problems []catalog.Problem
}

// add appends a problem and returns it, valid until the next call.
func (h *judge) add(severity catalog.Severity, code, fix, format string, args ...any) *catalog.Problem {
	h.problems = append(h.problems, catalog.Problem{Code: code, Severity: severity, Text: fmt.Sprintf(format, args...), Fix: fix})
	return &h.problems[len(h.problems)-1]
}

func (h *judge) nodes() {
	var down, silent, readOnly, full, draining, damaged, tight []atoll.NodeID
	active, writable := 0, 0
	for _, id := range sortedNodes(h.st) {
		n := h.st.Nodes[id]
		switch {
		case n.State == catalog.NodeRemoved:
			continue
		case n.State == catalog.NodeDraining:
			draining = append(draining, id)
		default:
			active++
		}
		if s := n.Report.Scrub; s != nil && s.Damaged > s.Repaired {
			damaged = append(damaged, id)
		}
		switch {
		case !n.Up:
			down = append(down, id)
		case n.Report.Silent:
			silent = append(silent, id)
		case n.Report.ReadOnly:
			readOnly = append(readOnly, id)
		case n.Report.Full:
			full = append(full, id)
		case n.State == catalog.NodeActive:
			writable++
			if n.Report.Total > 0 && use(n) >= tightUse { // 0 before its first report
				tight = append(tight, id)
			}
		}
	}
	if len(tight) > 0 {
		h.add(note, "space-low", fixSpace, "%s more than %.0f %% full: writes of new data will soon fail",
			nodeNames(h.st, tight...)+atoll.Plural(len(tight), " is", " are"), 100*tightUse)
	}
	h.group(down, nodeDown)
	h.group(silent, nodeSilent)
	h.group(readOnly, nodeReadOnly)
	h.group(full, nodeFull)
	h.group(draining, nodeDraining)
	h.group(damaged, nodeDamaged)
	fix := fixNodes
	if len(full) > 0 {
		fix = fixSpace
	} else if OnlyRemovedAreMissing(h.st) {
		fix = `add a disk: "atoll node add DIR"; or ` + fixHosts
	}
	h.writers(active, writable, fix)
}

// writers compares the nodes that take writes with what media want.
func (h *judge) writers(active, writable int, fix string) {
	switch {
	case active == 0:
		h.add(critical, "no-writes", `add a disk: "atoll node add DIR"`, "no storage nodes are active")
		return
	case writable == 0:
		h.add(critical, "no-writes", fix, "no storage node accepts writes")
		return
	}
	take := fmt.Sprintf("%d %s", writable, atoll.Plural(writable, "node accepts writes", "nodes accept writes"))
	for _, c := range sortedCodes(h.st) {
		if n := c.Data + c.Parity; writable < n {
			h.add(degraded, "too-few-for-code", fix, "%s, some media need %d for their shards: their new data is not erasure-coded until then", take, n)
			break
		}
	}
	switch want := mostReplicas(h.st); {
	case writable < want-1: // a writer goes on with one replica less, not with two
		h.add(critical, "no-writes", fix, "%s: media with %d replicas cannot be written", take, want)
	case writable < want:
		h.add(degraded, "too-few-nodes", fix, "%s, some media need %d replicas", take, want)
	}
}

// mostReplicas returns the largest number of replicas that a medium wants, 0 without media.
func mostReplicas(st *catalog.State) (most int) {
	for n := range st.Copies {
		most = max(most, n)
	}
	return most
}

// group adds a problem for the nodes that have a fault, one for each cause.
func (h *judge) group(ids []atoll.NodeID, f nodeFault) {
	for len(ids) > 0 {
		cause := f.refined(h.st.Nodes[ids[0]])
		same := func(id atoll.NodeID) bool { return f.refined(h.st.Nodes[id]) == cause }
		h.problems = append(h.problems, nodeProblem(h.st, f, slices.DeleteFunc(slices.Clone(ids), func(id atoll.NodeID) bool { return !same(id) })...))
		ids = slices.DeleteFunc(slices.Clone(ids), same)
	}
}

// slow notes the nodes that take much longer than the others.
func (h *judge) slow() {
	slow, usual := h.st.Slow()
	for _, id := range slow {
		n := h.st.Nodes[id]
		h.add(note, "node-slow", fmt.Sprintf(`check its disk; to stop using it: "atoll node drain %v"`, id),
			"%s takes %v for a small request, others %v: new segments go elsewhere",
			nodeNames(h.st, id), n.Report.Latency.Round(100*time.Microsecond), usual.Round(100*time.Microsecond)).Object = "node " + id.String()
	}
}

// moves counts the copysets that lack a member: one was lost, or they were made with too
// few. Without media they hold nothing.
func (h *judge) moves() {
	if len(h.st.Copies) == 0 {
		return
	}
	copies, sizes := wantedSizes(h.st)
	lost := func(id atoll.NodeID) bool { return h.st.Nodes[id].State == catalog.NodeRemoved }
	replaces := func(m catalog.Move) bool { return m.Why == catalog.MoveLost || m.Why == catalog.MoveErrors }
	short, largest := 0, slices.Max(append([]int{0}, sizes...))
	for _, set := range h.st.Copysets {
		// Without nodes enough for its size, writers names the cause.
		removed := slices.ContainsFunc(set.Nodes, lost) && len(set.Nodes) <= largest
		if removed || tooSmall(set, copies, sizes) || slices.ContainsFunc(set.Moves, replaces) {
			short++
		}
	}
	if short > 0 {
		h.add(degraded, "replicas-missing", fixShort(h.st), textShort)
	}
}

// copysets finds those of which no member can be read, or of shards too few.
func (h *judge) copysets() {
	var dark, torn []catalog.Copyset
	for _, set := range h.st.Copysets {
		if n := readableMembers(h.st, set); n == 0 {
			dark = append(dark, set)
		} else if n < needs(h.st, set) {
			torn = append(torn, set)
		}
	}
	if len(torn) > 0 {
		h.add(critical, "shards-unreadable", fixUnreadable(h.st, torn), "erasure-coded data with too many shards on the missing nodes cannot be read")
	}
	if len(dark) > 0 {
		h.add(critical, "data-unreadable", fixUnreadable(h.st, dark), "data that is stored only on the missing nodes cannot be read")
	}
}

func readableMembers(st *catalog.State, set catalog.Copyset) (n int) {
	for _, id := range set.Nodes {
		if readable(st.Nodes[id]) {
			n++
		}
	}
	return n
}

// needs returns how many members of a set must be readable for all that it may hold to be
// read. A set that is not only for shards may have older ones, so a code of its size decides.
func needs(st *catalog.State, set catalog.Copyset) int {
	most := max(1, st.DataShards(len(set.Nodes)))
	return min(cmp.Or(set.Data, most), most)
}

func sortedNodes(st *catalog.State) []atoll.NodeID { return slices.Sorted(maps.Keys(st.Nodes)) }

// sortedCodes returns the codes that media want, the narrowest first.
func sortedCodes(st *catalog.State) []catalog.Code {
	return slices.SortedFunc(maps.Keys(st.Codes), func(a, b catalog.Code) int {
		return cmp.Or(cmp.Compare(a.Data+a.Parity, b.Data+b.Parity), cmp.Compare(a.Data, b.Data))
	})
}
