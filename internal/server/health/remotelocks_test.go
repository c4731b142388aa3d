package health

import (
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

func TestStoreLockProblems(t *testing.T) {
	const day = 24 * time.Hour
	long := copiedAt.Add(-99 * day)
	for _, c := range []struct {
		name  string
		state catalog.RuleLocks
		want  string
	}{
		{"in time", catalog.RuleLocks{Since: long, Until: copiedAt.Add(31 * day)}, ""},
		{"just set", catalog.RuleLocks{Since: copiedAt}, ""},
		{"never done", catalog.RuleLocks{Since: long}, "not locked for as long"},
		{"failed", catalog.RuleLocks{Since: long, Until: copiedAt.Add(40 * day), Error: "x"}, "cannot lock"},
		{"behind", catalog.RuleLocks{Since: long, Until: copiedAt.Add(29 * day)}, "locks end on 2026-02-03"},
		{"lapsed", catalog.RuleLocks{Since: long, Until: copiedAt.Add(-day)}, "have ended on 2026-01-04"},
	} {
		st, rule := stateWithCopies(), catalog.RemoteRule{Name: "nightly", Remote: "vault", Keep: "daily=1"}
		rule.Lock, rule.State.Locks = 30*day, c.state
		st.RemoteRules = map[string]catalog.RemoteRule{rule.Name: rule}
		got := copyProblems(st, copiedAt)
		if c.want == "" && len(got) == 0 {
			continue
		}
		if c.want == "" || len(got) != 1 || got[0].Code != "copy-unlocked" || got[0].Severity != catalog.SeverityDegraded || !strings.Contains(got[0].Text, c.want) {
			t.Errorf("%s: %+v, want %q", c.name, got, c.want)
		}
	}
}
