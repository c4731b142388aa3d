package catalog

import "fmt"

// MirrorConflict is a state of a mirror's two clusters that only an operator can end. It is also
// the code of the problem that reports it. The empty one means that none is known.
type MirrorConflict string

// These are the conflicts.
const (
	MirrorSplitBrain MirrorConflict = "mirror-split-brain" // Both clusters are writable.
	MirrorNoSource   MirrorConflict = "mirror-no-source"   // Neither cluster is writable.
	MirrorDiverged   MirrorConflict = "mirror-diverged"    // A follower cannot follow without losing changes.
)

// Problem describes the mirror's conflict, if it has one.
func (m Mirror) Problem() (p Problem, ok bool) {
	command := func(verb string) string { return "atoll mirror " + verb + " " + m.Name }
	if m.Diverged {
		m.Conflict = MirrorDiverged
	}
	p = Problem{Code: string(m.Conflict), Severity: SeverityDegraded, Object: m.Name, Private: true}
	switch m.Conflict {
	case MirrorSplitBrain:
		p.Severity = SeverityCritical
		p.Text = fmt.Sprintf("mirror %q is writable both here and in the other cluster", m.Name)
		p.Fix = fmt.Sprintf("in the cluster that is to give way, run %q and %q, which keeps its data as versions", command("demote"), command("resync"))
	case MirrorNoSource:
		p.Text = fmt.Sprintf("mirror %q is read-only in both clusters", m.Name)
		p.Fix = fmt.Sprintf("run %q in the cluster that is to take writes", command("promote"))
	case MirrorDiverged:
		p.Text = fmt.Sprintf("mirror %q has diverged: the two clusters have changed separately", m.Name)
		p.Fix = fmt.Sprintf("unless the cluster whose data you want is the source, run %q there; in the other, run %q and %q, which keeps its data as versions",
			command("promote")+" --force", command("demote"), command("resync"))
	default:
		return Problem{}, false
	}
	return p, true
}
