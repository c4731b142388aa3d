package controller

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// RecoveryProblems returns what the operator has to review after a reconciliation. Most are notes, because
// all data can be used, and scripts wait for a healthy cluster after a restore.
func RecoveryProblems(st *catalog.State) []catalog.Problem {
	h, r := &judge{st: st}, st.Recovery
	if p := st.AccessPause; p != nil && st.Restored == nil {
		what := "no password, key or certificate is accepted and no bucket is public"
		if !p.Total() {
			what = "some users and keys are not accepted"
		}
		h.add(note, "access-paused", `on a server, end what "atoll cluster resume --dry-run" lists and should not be there; then run "atoll cluster resume --access-only"`,
			"%s, because they were restored as of %s", what, p.Taken.UTC().Format(time.DateTime+" MST"))
	}
	if r == nil || st.Restored != nil {
		return h.problems
	}
	if missed := st.MissedNodes(); len(missed) > 0 {
		h.add(degraded, "restore-missed-nodes",
			`stop the clients; if nothing was written since the restore, stop all servers and repeat it; "atoll cluster resume" accepts the media as they are`,
			"media may have older contents: the restored metadata was reconciled without %s %v, which it did not know", atoll.Plural(len(missed), "node", "nodes"), missed)
	}
	h.add(note, "deletion-paused", `check the rules, schedules and lifecycle rules with "atoll cluster resume --dry-run"; then run "atoll cluster resume"`,
		"retention, schedules and expiry delete nothing, because the metadata went back to %s", r.Taken.UTC().Format(time.DateTime+" MST"))
	h.add(note, "restore-unverified", `start any such server before clients write; check "atoll ls" and the devices in "atoll volume info", then run "atoll cluster resume"`,
		"the disks cannot show every change since then: a server that joined later and is still down may hold newer data, "+
			"and a removal, fence, rename or setting is undone unless it reached its medium's log")
	deleted := 0
	for _, f := range r.Findings {
		if f.Code == catalog.FindingDeleted {
			deleted++
		}
		if f.Code != catalog.FindingDeleted || deleted <= namedDefects {
			h.problems = append(h.problems, FindingProblem(f))
		}
	}
	if deleted > namedDefects {
		h.add(note, string(catalog.FindingDeleted), `"atoll trash ls" lists them`, "more media were probably deleted after the metadata backup, and are in the trash")
	}
	return h.problems
}

// FindingProblem describes a finding of a reconciliation as a problem.
func FindingProblem(f catalog.Finding) catalog.Problem {
	p := catalog.Problem{Code: string(f.Code), Severity: note, Private: true}
	if f.Code == catalog.FindingDeleted {
		p.Object = f.Medium.String()
		p.Text = fmt.Sprintf("%q was probably deleted after the metadata backup: no node holds any of it, so it is in the trash", f.Name)
		p.Fix = fmt.Sprintf(`"atoll trash rm %v"; if it was not deleted, start the missing servers or restore its copy from a remote`, f.Medium)
		return p
	}
	p.Object = f.Substitute
	p.Text = fmt.Sprintf("the name %q now means something else: the medium that had it is %q", f.Name, f.Substitute)
	p.Fix = fmt.Sprintf(`if that one is obsolete: "atoll rm %s"; to give it the name back: "atoll mv %s NEW", then "atoll mv %[1]s %[3]s"`,
		catalog.Operand(f.Substitute), catalog.Operand(f.Name), f.Name)
	return p
}
