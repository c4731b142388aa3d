package health

import (
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/catalog"
)

// storeDamageProblems returns at most one problem for each store: that the newest copy of a medium
// is damaged, or else that an older one is, or else that its last verification failed.
func storeDamageProblems(st *catalog.State) (out []catalog.Problem) {
	newest, older := map[string][]catalog.RemoteCopy{}, map[string][]catalog.RemoteCopy{}
	unnoted := map[string]bool{}
	for key, c := range st.RemoteCopies.All() {
		unnoted[key.Remote] = unnoted[key.Remote] || c.Damage.Unnoted
		if c.Damage.Newest && !c.Trashed {
			newest[key.Remote] = append(newest[key.Remote], c)
		} else if c.Damage.Copies > 0 {
			older[key.Remote] = append(older[key.Remote], c)
		}
	}
	for _, remote := range slices.Sorted(maps.Keys(st.Remotes)) {
		p := catalog.Problem{Code: "copy-damaged", Severity: catalog.SeverityNote, Object: remote, Private: true}
		switch {
		case len(newest[remote]) > 0:
			c, subject := oldestOf(newest[remote])
			p.Severity, p.Text = catalog.SeverityDegraded, fmt.Sprintf("the newest copy of %s at remote %s is damaged", subject, remote)
			p.Fix = fmt.Sprintf("a new copy sends the lost data again: %q", "atoll remote copy "+remote+" "+c.Name)
		case len(older[remote]) > 0:
			_, subject := oldestOf(older[remote])
			p.Text = fmt.Sprintf("remote %s has damaged copies of %s", remote, subject)
			p.Fix = fmt.Sprintf(`%q marks them, and "atoll remote forget" deletes them`, "atoll remote copies "+remote)
		case st.Remotes[remote].Scrub.Error != "":
			p.Code, p.Text = "verify-failed", fmt.Sprintf("the last verification of remote %s failed", remote)
			p.Fix = fmt.Sprintf("%q shows why, and %q checks again", "atoll remote scrub "+remote, "atoll remote verify "+remote)
		default:
			continue
		}
		if unnoted[remote] {
			p.Text += "; the store has no note of that, so retention of the affected groups waits for a verification"
			p.Fix = fmt.Sprintf("free space in the store, and run %q", "atoll remote verify "+remote+" --read")
		}
		out = append(out, p)
	}
	return out
}
