package health

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
)

func TestReturnedControllerIsNotDown(t *testing.T) {
	last := []catalog.Problem{
		{Code: "controller-down", Object: "returned"},
		{Code: member.ProblemCutOff, Object: "host"},
		{Code: "controller-down", Object: "away"},
	}
	st := &catalog.State{Processes: map[atoll.UUID]catalog.Process{{1}: {Member: "returned"}}}
	if got := stillDown(last, st); !slices.Equal(got, last[2:]) {
		t.Errorf("still down: %v", got)
	}
}
