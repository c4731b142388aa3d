package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

var copiedAt = time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)

func stateWithCopies(copies ...catalog.RemoteCopy) *catalog.State {
	st := &catalog.State{Remotes: map[string]catalog.Remote{"vault": {}}}
	for i, c := range copies {
		st.RemoteCopies.Set(catalog.RemoteCopyKey{Medium: atoll.MediumID(i + 1), Remote: "vault"}, c)
	}
	return st
}

func TestCopyProblems(t *testing.T) {
	last := catalog.GoodCopy{Version: 1, Time: copiedAt}
	for _, c := range []struct {
		name  string
		copy  catalog.RemoteCopy
		after time.Duration
		want  string
	}{
		{"within the grace", catalog.RemoteCopy{Interval: time.Hour, Last: last}, 2 * time.Hour, ""},
		{"beyond it", catalog.RemoteCopy{Interval: time.Hour, Last: last, Error: "x"}, 2*time.Hour + 1, "copy-overdue"},
		{"a short interval has five minutes", catalog.RemoteCopy{Interval: time.Minute, Last: last}, 6 * time.Minute, ""},
		{"never copied", catalog.RemoteCopy{Interval: time.Hour, Since: copiedAt}, 3 * time.Hour, "copy-overdue"},
		{"just scheduled", catalog.RemoteCopy{Interval: time.Hour, Last: last, Since: copiedAt.Add(99 * time.Hour)}, 100 * time.Hour, ""},
		{"by command", catalog.RemoteCopy{Last: last}, 9000 * time.Hour, ""},
		{"in the trash", catalog.RemoteCopy{Interval: time.Hour, Last: last, Trashed: true, Error: "x"}, 9 * time.Hour, ""},
		{"failed", catalog.RemoteCopy{Interval: time.Hour, Last: last, Error: "x"}, time.Hour, "copy-failed"},
	} {
		var codes []string
		for _, p := range copyProblems(stateWithCopies(c.copy), copiedAt.Add(c.after)) {
			codes = append(codes, p.Code)
			if degrades := p.Severity == catalog.SeverityDegraded; !p.Private || degrades != (p.Code == "copy-overdue") {
				t.Errorf("%s: %+v", c.name, p)
			}
		}
		if got := strings.Join(codes, " "); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestCopyMetrics(t *testing.T) {
	st := stateWithCopies(
		catalog.RemoteCopy{Name: "late", Interval: time.Minute, Last: catalog.GoodCopy{Time: copiedAt}},
		catalog.RemoteCopy{Name: "twice", Last: catalog.GoodCopy{Time: copiedAt}}, // This medium was renamed a moment ago.
		catalog.RemoteCopy{Name: "twice", Last: catalog.GoodCopy{Time: copiedAt.Add(50 * time.Minute)}},
		catalog.RemoteCopy{Name: "new", Interval: time.Hour, Since: copiedAt},
	)
	st.RemoteRules = map[string]catalog.RemoteRule{"all": {Name: "all", Remote: "vault", Paused: true}}
	collector := prometheus.CollectorFunc(func(out chan<- prometheus.Metric) { newCopyCollector(nil).collect(st, copiedAt.Add(time.Hour), out) })
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, f := range families {
		for _, m := range f.Metric {
			got[f.GetName()] += fmt.Sprintf("%s=%v ", m.Label[0].GetValue(), m.Gauge.GetValue())
		}
	}
	for name, want := range map[string]string{
		"atoll_remote_copy_age_seconds": "late=3600 twice=600 ",
		"atoll_remote_copy_overdue":     "late=1 new=0 twice=0 ",
		"atoll_remote_overdue_media":    "vault=1 ",
		"atoll_remote_paused_rules":     "vault=1 ",
	} {
		if got[name] != want {
			t.Errorf("%s: %s, want %s", name, got[name], want)
		}
	}
}

func TestPausedRules(t *testing.T) {
	for _, c := range []struct {
		name  string
		after time.Duration
		wider bool
		want  catalog.Severity
	}{
		{name: "just paused", after: time.Hour, want: catalog.SeverityNote},
		{name: "has missed a run", after: 25 * time.Hour, want: catalog.SeverityDegraded},
		{name: "taken over", after: 25 * time.Hour, wider: true},
	} {
		st := stateWithCopies()
		st.RemoteRules = map[string]catalog.RemoteRule{
			"pg": {Name: "pg", Remote: "vault", Paths: []string{"pg"}, Keep: "daily=7", Paused: true, State: catalog.RuleState{Since: copiedAt}},
		}
		if c.wider {
			st.RemoteRules["all"] = catalog.RemoteRule{Name: "all", Remote: "vault", Keep: "daily=7"}
		}
		got := copyProblems(st, copiedAt.Add(c.after))
		if c.wider && len(got) != 0 || !c.wider && (len(got) != 1 || got[0].Code != "copy-paused" || got[0].Severity != c.want) {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

// A remote that shows the past takes no copy, so its rules cannot be resumed.
func TestPausedRuleOfThePast(t *testing.T) {
	st := stateWithCopies()
	st.Remotes["vault"] = catalog.Remote{Name: "vault", AsOf: copiedAt}
	st.RemoteRules = map[string]catalog.RemoteRule{"all": {Name: "all", Remote: "vault", Keep: "daily=7", Paused: true}}
	if got := copyProblems(st, copiedAt); len(got) != 1 || !strings.Contains(got[0].Fix, "without --as-of") {
		t.Errorf("%+v", got)
	}
}
