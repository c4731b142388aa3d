package offsite

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
)

// A rule covers whichever medium has the name, also after SWAPDB.
func TestRuleFollowsSwappedNames(t *testing.T) {
	v, ctx := newVault(t, "db0", "db1"), t.Context()
	v.ok(v.cat.AddRemoteRule(ctx, catalog.RemoteRule{Name: "r", Remote: "vault", Paths: []string{"db0"}, Keep: "daily=1"}))
	wantRules := func(first, second string) {
		t.Helper()
		v.ok(nil, AssignRules(ctx, v.cat))
		if a, b := v.record("db0").Rule, v.record("db1").Rule; a != first || b != second {
			t.Errorf("the media have the rules %q and %q, want %q and %q", a, b, first, second)
		}
	}
	closed := func(name string) catalog.Closed {
		head, err := v.cat.Head(ctx, v.media[name].ID)
		v.ok(nil, err)
		return catalog.Closed{ID: v.media[name].ID, Name: name, Epoch: head.Epoch}
	}
	wantRules("r", "")
	v.ok(nil, v.cat.SwapNames(ctx, closed("db0"), closed("db1")))
	wantRules("", "r")
}

// Each medium that gets a rule is progress, so that a rule over many media does not time out.
func TestAssignmentReportsProgress(t *testing.T) {
	v, ctx := newVault(t, "a", "b", "c"), progress.WithMeter(t.Context())
	v.ok(v.cat.AddRemoteRule(ctx, catalog.RemoteRule{Name: "r", Remote: "vault", Paths: []string{"a", "b"}, Keep: "daily=1"}))
	v.ok(nil, AssignRules(ctx, v.cat))
	if report := progress.From(ctx).Report(); report.Done != 2 {
		t.Errorf("the report is %v", report)
	}
}
