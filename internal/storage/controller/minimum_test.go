package controller

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

// twoHosts has three nodes on h1 and one on h4.
func twoHosts(edits ...edit) *catalog.State {
	st := servers(4)
	change(st, 2, func(n *catalog.Node) { n.Host = "h1" })
	change(st, 3, func(n *catalog.Node) { n.Host = "h1" })
	set(st, 1, 1, 2, 4)
	return edited(st, edits...)
}

func TestStatusCountsHostsForTheMinimum(t *testing.T) {
	voters := []string{memberID(1), memberID(2), memberID(3)}
	for _, c := range []struct {
		st    *catalog.State
		want  string
		grade Grade
	}{
		{twoHosts(), "while servers h1 and h4 run", Healthy},
		{twoHosts(serverDies(4)), "writes wait for min-replicas", Critical},
		{twoHosts(reportsOf(func(r *catalog.NodeReport) { r.Full = true }, 4)), "writes of new data fail for lack of space", Healthy},
	} {
		if got := Availability(c.st, Health(c.st).Problems, voters, nil, 2); !strings.Contains(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
		if got := NewMediaJudge(c.st).Judge(MediumFacts{Replicas: 3, Minimum: 2}).Grade; got != c.grade {
			t.Errorf("where %s, a medium is %s", c.want, got)
		}
	}
	st := twoHosts(func(st *catalog.State) { st.Overrides.MinReplicas = 2 })
	if got := JudgeAbsence(st, "h4", voters, 0).Obstacles; !strings.Contains(strings.Join(got, ";"), "min-replicas") {
		t.Errorf("the obstacles to the maintenance of h4 are %q", got)
	}
}

func TestMaintenanceHeedsTheMinimumOfMedia(t *testing.T) {
	for minimum, want := range map[int]string{2: "", 3: "without it, writes would wait in the media whose min-replicas is above 2"} {
		if got := JudgeAbsence(servers(3), "h3", nil, minimum).Obstacles; strings.Join(got, ";") != want {
			t.Errorf("with a minimum of %d, the obstacles are %q", minimum, got)
		}
	}
}
