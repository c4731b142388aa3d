package health

import (
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

func TestAlarmsAreProblems(t *testing.T) {
	got := catalogProblems(kv.EtcdStatus{Alarms: []string{kv.AlarmNoSpace}}, catalog.Fullness{All: true})
	if len(got) != 2 || got[0].Code != "catalog-no-space" || got[0].Severity != catalog.SeverityCritical || got[1].Code != "catalog-full" {
		t.Errorf("%v", got)
	}
}
