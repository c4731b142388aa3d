package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	// scriptVariable makes a run follow runScript.
	scriptVariable  = "ATOLL_SIM_SCRIPT"
	scriptedServers = 3
)

// runScript keeps a medium of each kind busy on three servers. One server loses power, and later all do.
// No seed is sure to draw that, because any change of the product changes a seed's history.
func (w *world) runScript() {
	w.drawPlan()
	w.plan.outages, w.plan.grayFailures = []fault{powerFault}, []fault{powerFault}
	w.startCluster()
	for _, k := range append(slices.Clone(kinds), guest) {
		w.within(requestLimit, "create a medium", func() error { return errorOf(w.createMediumOf(k)) })
	}
	w.episode((*world).failover)
	w.episode(func(w *world) {
		w.machines[0].awaitWork()
		w.inject(blackoutFault, w.machines[0], time.Second)
	})
	w.finish()
}

// Media of every kind are taken over in time, and keep each acknowledged write through power cuts.
func TestFailoverAndPowerCuts(t *testing.T) {
	tiertest.Standard(t)
	p := program{path: build(t), scripted: true}
	o := p.run(tiertest.SeedOr(t, 1))
	if o.finding != "" {
		t.Fatalf("%s\n%s", o.finding, o.trace[max(0, len(o.trace)-16<<10):])
	}
	for name, want := range map[string]int{"takeover": len(kinds) + 1, powerFault.name: 1, blackoutFault.name: 1} {
		got := strings.Count(string(o.trace), coveredMark+name+"\n")
		if got != want {
			t.Errorf("the run has %q %d times, want %d", name, got, want)
		}
	}
}
