package health

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// storeLockProblems returns a problem for each rule that fails to lock its copies, or has fallen behind with that.
func storeLockProblems(st *catalog.State, now time.Time) (out []catalog.Problem) {
	for _, r := range st.RulesFor("") {
		if r.Lock == 0 || st.Remotes[r.Remote].ReadOnly {
			continue
		}
		state := r.State.Locks
		behind := state.Until.Sub(now) < r.Lock && now.Sub(state.Since).Abs() > r.Lock/10
		if state.Error == "" && !behind {
			continue
		}
		p := catalog.Problem{
			Code: "copy-unlocked", Severity: catalog.SeverityDegraded, Object: r.Remote + "/" + r.Name, Private: true,
			Text: fmt.Sprintf("rule %q cannot lock its copies at remote %s", r.Name, r.Remote), Fix: `"atoll remote rule ls" shows why`,
		}
		if state.Error == "" {
			p.Text = fmt.Sprintf("the copies of rule %q at remote %s are not locked for as long as it asks", r.Name, r.Remote)
			p.Fix = `"atoll task ls" shows whether they are being locked`
		}
		if r.Lock > st.LongestRuleLock() {
			p.Fix = "raise the cluster's setting max-lock, or shorten the rule's --lock"
		}
		switch end := state.Until.UTC().Format("2006-01-02 15:04 UTC"); {
		case state.Until.IsZero():
		case state.Until.After(now):
			p.Text += "; their locks end on " + end
		default:
			p.Text += "; their locks have ended on " + end
		}
		out = append(out, p)
	}
	return out
}
