package controller

import (
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// LostCopysets returns the copysets that may have too few members for their data, whichever nodes come back.
func LostCopysets(st *catalog.State) (out []catalog.Copyset) {
	for _, set := range st.Copysets {
		if lostByRemoval(st, set) {
			out = append(out, set)
		}
	}
	return out
}

// WithNodesBack returns the state as it would be if all nodes that were not removed answered.
func WithNodesBack(st *catalog.State) *catalog.State {
	back := *st
	back.Nodes = maps.Clone(st.Nodes)
	for id, n := range back.Nodes {
		if n.State != catalog.NodeRemoved {
			n.Up, n.Report.Silent = true, false
			back.Nodes[id] = n
		}
	}
	return &back
}

// OnlyRemovedAreMissing reports whether some node was removed and all others answer, so that none can come back.
func OnlyRemovedAreMissing(st *catalog.State) (removed bool) {
	for _, n := range st.Nodes {
		if n.State == catalog.NodeRemoved {
			removed = true
		} else if !readable(n) {
			return false
		}
	}
	return removed
}

// LossOf returns the problem of a medium that is known to have lost data with removed nodes.
func LossOf(st *catalog.State, id atoll.MediumID) (p catalog.Problem, lost bool) {
	key := catalog.DefectKey{Medium: id, Code: catalog.DefectLost}
	d, lost := st.Defects[key]
	if !lost {
		return p, false
	}
	return defectProblem(st, key, d), true
}

// NeverOpens reports whether a medium has lost its last writes with removed nodes, so that not even a
// forced recovery opens it.
func NeverOpens(st *catalog.State, id atoll.MediumID) bool {
	_, lost := LossOf(st, id)
	defect, inDoubt := st.Defects[catalog.DefectKey{Medium: id, Code: catalog.DefectInDoubt}]
	return lost && inDoubt && !defect.Forcible && defect.Detail != FixFullDisks && OnlyRemovedAreMissing(st)
}

// describeLoss says what became of a medium with DefectLost, and what ends the problem.
func describeLoss(id atoll.MediumID, d catalog.Defect) (text, fix string) {
	switch catalog.MediumState(d.Detail) {
	case catalog.MediumTrashed: // The trash may hold other media of that name, so the command takes the ID.
		return fmt.Sprintf("%q has lost data, and keeps the cluster critical while it is in the trash", d.Name),
			fmt.Sprintf(`delete it permanently: "atoll trash rm %v"`, id)
	case catalog.MediumDetached:
		return fmt.Sprintf("the deleted medium %q has lost data, and keeps the cluster critical while it has clones", d.Name),
			`flatten the clones that pass "atoll verify", and delete the others, also from the trash`
	}
	return fmt.Sprintf("%q has lost data that was only on removed nodes", d.Name),
		fmt.Sprintf(`save what is readable, run "atoll rm --now %s", and restore a copy`, catalog.Operand(d.Name))
}

// losses adds one cause for all media that have lost data with removed nodes. What else is reported of
// these media only repeats that, with advice that cannot help.
func (t *tree) losses() {
	media := t.take(hasCode(string(catalog.DefectLost)))
	if len(media) == 0 {
		return
	}
	repeats := map[problemKey]bool{}
	for key := range t.st.Defects {
		if loss, lost := LossOf(t.st, key.Medium); lost {
			repeats[problemKey{"medium-failed", loss.Object}], repeats[problemKey{"medium-stalled", loss.Object}] = true, true
			repeats[problemKey{string(catalog.DefectInDoubt), loss.Object}] = NeverOpens(t.st, key.Medium)
		}
	}
	t.take(func(p catalog.Problem) bool { return repeats[keyOf(p)] })
	removed := map[atoll.NodeID]bool{}
	for _, set := range LostCopysets(t.st) {
		for _, id := range set.Nodes {
			if t.st.Nodes[id].State == catalog.NodeRemoved {
				removed[id] = true
			}
		}
	}
	p := catalog.Problem{Code: "data-lost", Severity: critical, Text: "data was lost with removed nodes", Fix: "delete the media that have lost data, also from the trash"}
	if ids := slices.Sorted(maps.Keys(removed)); len(ids) > 0 {
		p.Text = "data was lost with the removed " + nodeNames(t.st, ids...)
		p.Fix = fmt.Sprintf(`the data cannot come back; "atoll node remove %v --dry-run" shows how much each medium lost`, ids[0])
	}
	t.add(p).explain(media...)
}
