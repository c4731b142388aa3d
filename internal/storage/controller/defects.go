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

// namedDefects is how many media are named for each kind of defect; the rest is counted.
const namedDefects = 5

// FixFullDisks is the advice for a medium that is in doubt because of full disks. The catalog stores it as the
// defect's Detail to mark that cause, so the text must not change.
const FixFullDisks = "free some space on the full disks"

// defects adds a problem for what was found wrong with media.
func (h *judge) defects() {
	keys := slices.SortedFunc(maps.Keys(h.st.Defects), func(a, b catalog.DefectKey) int {
		return cmp.Or(cmp.Compare(a.Code, b.Code), cmp.Compare(a.Medium, b.Medium))
	})
	for len(keys) > 0 {
		code := keys[0].Code
		n := slices.IndexFunc(keys, func(k catalog.DefectKey) bool { return k.Code != code })
		if n < 0 {
			n = len(keys)
		}
		var last catalog.Problem
		for _, k := range keys[:min(n, namedDefects)] {
			last = defectProblem(h.st, k, h.st.Defects[k])
			h.problems = append(h.problems, last)
		}
		if more := n - namedDefects; more > 0 {
			fix := `"atoll check" goes through all media`
			if code == catalog.DefectUnclaimed {
				fix = "adopt or discard the others, and status names these"
			}
			h.add(last.Severity, string(code), fix, "%d more %s %s", more, atoll.Plural(more, "medium", "media"), Affliction(string(code), more))
		}
		keys = keys[n:]
	}
}

func countDefects(st *catalog.State, code catalog.DefectCode) (n int) {
	for key := range st.Defects {
		if key.Code == code {
			n++
		}
	}
	return n
}

// DefectsOf returns the problems that are recorded for one medium.
func DefectsOf(st *catalog.State, id atoll.MediumID) (out []catalog.Problem) {
	for key, d := range st.Defects {
		if key.Medium == id {
			out = append(out, defectProblem(st, key, d))
		}
	}
	slices.SortFunc(out, func(a, b catalog.Problem) int { return cmp.Compare(a.Code, b.Code) })
	return out
}

// defectProblem describes a defect as a problem, with its severity and fix.
func defectProblem(st *catalog.State, key catalog.DefectKey, d catalog.Defect) catalog.Problem {
	code := key.Code
	p := catalog.Problem{Code: string(code), Severity: degraded, Object: d.Name, Private: true}
	name, verify := fmt.Sprintf("%q", d.Name), fmt.Sprintf(`"atoll verify %s"`, catalog.Operand(d.Name))
	if d.Removed {
		p.Object, name, verify = d.Name+" (removed)", "the removed medium "+name, `"atoll verify"`
	}
	switch code {
	case catalog.DefectDamaged:
		p.Severity, p.Text = critical, name+" has damage that no replica could repair"
		p.Fix = "bring all nodes up and run " + verify + "; if it stays, restore the data from a backup and remove the medium"
	case catalog.DefectLost:
		p.Severity = critical
		p.Text, p.Fix = describeLoss(key.Medium, d)
		return p
	case catalog.DefectInconsistent:
		p.Text, p.Fix = name+" failed a check", verify+" repairs what it can"
	case catalog.DefectRepaired:
		p.Severity, p.Text = note, fmt.Sprintf("%s was repaired on %s", name, d.Since.Format(time.DateOnly))
		p.Fix = `check the disks ("atoll node ls", the kernel's log); ` + verify + " with no findings clears this note"
	case catalog.DefectInDoubt:
		p.Severity, p.Text = critical, name+" cannot be opened: too few replicas can confirm its last writes"
		if d.Detail == FixFullDisks {
			p.Fix = FixFullDisks
			return p
		}
		p.Fix = `start the servers of the missing nodes ("atoll node ls")`
		force := fmt.Sprintf(`"atoll volume recover %s"`, catalog.Operand(d.Name))
		if d.Removed { // The trash may hold other media of that name, so the first command takes the ID.
			force = fmt.Sprintf(`if it is in the trash, "atoll trash restore %v" and then %s`, key.Medium, force)
		}
		switch {
		case d.Forcible && OnlyRemovedAreMissing(st):
			p.Fix = "the missing nodes were removed; to accept the remaining replica: " + force
		case d.Forcible:
			p.Fix += "; if none can come back: " + force
		}
	case catalog.DefectIncomplete:
		p.Text, p.Fix = name+" has data with fewer replicas than wanted", fixWait
	case catalog.DefectWeakParent:
		p.Text = name + " shares data that has less redundancy than it asks for"
		p.Fix = fmt.Sprintf(`run "atoll flatten %s" and delete its earlier versions, or give it and its parent the same redundancy`, catalog.Operand(d.Name))
	case catalog.DefectUnclaimed: // The name is the medium's ID.
		p.Text = "nodes hold segments of the unknown medium " + d.Name
		p.Fix = fmt.Sprintf(`"atoll check --adopt %s" brings it back; "atoll check --discard %[1]s" deletes them`, d.Name)
	default: // A newer server recorded the defect.
		p.Text, p.Fix = fmt.Sprintf("%s has the problem %s", name, code), verify
	}
	if d.Detail != "" {
		p.Text += ": " + d.Detail
	}
	return p
}

// Affliction says what a problem's code means for n media, as the predicate of a sentence that does not name them.
func Affliction(code string, n int) string {
	has := atoll.Plural(n, "has ", "have ")
	switch code {
	case string(catalog.DefectDamaged):
		return has + "damage that no replica could repair"
	case string(catalog.DefectLost):
		return has + "lost data that was only on removed nodes"
	case string(catalog.DefectInconsistent):
		return "failed a check"
	case string(catalog.DefectRepaired):
		return has + "been repaired"
	case string(catalog.DefectInDoubt), "key-missing":
		return "cannot be opened"
	case string(catalog.DefectIncomplete):
		return has + "data with fewer replicas than wanted"
	case string(catalog.DefectWeakParent):
		return has + "shared data with less redundancy than wanted"
	case string(catalog.DefectUnclaimed):
		return has + "segments on the nodes, but no record"
	case string(catalog.FindingRenamed):
		return has + "been renamed by a restore of the metadata"
	case string(catalog.FindingDeleted):
		return has + "probably been deleted since the restored metadata backup"
	case "medium-failed":
		return "cannot be used"
	case "medium-stalled":
		return "cannot be written"
	case "below-min-replicas":
		return has + "writes that wait for min-replicas"
	case "repair-stalled":
		return "cannot be copied, which holds up a repair or drain"
	case "copy-overdue", "copy-failed":
		return has + "no recent copy at a remote"
	case "copy-damaged", "verify-failed":
		return has + "a copy at a remote that failed its verification"
	}
	return has + "a problem (" + code + ")"
}
