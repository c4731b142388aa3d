package health

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

func TestAlarmsAreProblems(t *testing.T) {
	got := catalogProblems(kv.EtcdStatus{Alarms: []string{kv.AlarmNoSpace}}, catalog.Fullness{All: true})
	if len(got) != 2 || got[0].Code != "catalog-no-space" || got[0].Severity != catalog.SeverityCritical || got[1].Code != "catalog-full" {
		t.Errorf("%v", got)
	}
}

// Without a quorum, status blames load only if no controller can be down.
func TestAllAnswer(t *testing.T) {
	st := &catalog.State{Processes: map[atoll.UUID]catalog.Process{{1}: {Wire: "a"}, {2}: {Wire: "b"}, {3}: {Wire: "silent"}}}
	reachable := func(p catalog.Process) (answers, known bool) { return p.Wire != "silent", true }
	if !allAnswer(st, []string{"a", "b"}, reachable) {
		t.Error("a silent server that is no controller counts")
	}
	for _, controllers := range [][]string{nil, {"a", "silent"}, {"a", "gone"}} {
		if allAnswer(st, controllers, reachable) {
			t.Errorf("%q all answer", controllers)
		}
	}
}
