package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	// scriptVariable names one of scripts, which a run then follows, or a known bug, whose focus it follows.
	scriptVariable  = "ATOLL_SIM_SCRIPT"
	scriptedServers = 3
)

var scripts = map[string]func(*world){
	"power cuts": (*world).runScript, "unpacking": (*world).runUnpacking, "locks": (*world).runLocks,
	"compression": (*world).runCompression, "slow disk": (*world).runSlowDisk,
}

// findScript returns nil for a run that draws everything.
func findScript(name string) func(*world) {
	for _, bug := range knownBugs {
		if bug.name == name {
			return bug.focus.run
		}
	}
	for _, o := range overloads() {
		if o.script() == name {
			return o.run
		}
	}
	return scripts[name]
}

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
	p := program{path: build(t), script: "power cuts"}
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

// runUnpacking has only the episodes of unpack_test.go, on three servers.
func (w *world) runUnpacking() {
	w.drawPlan()
	w.startCluster()
	for range 4 {
		w.unpack()
		w.within(w.plan.recovery, "all servers start", w.allServe)
	}
}

// What a mount has reported as done under a write lease is what another mount sees, through crashes and cut links.
func TestUnpacking(t *testing.T) {
	tiertest.Standard(t)
	o := program{path: build(t), script: "unpacking"}.run(tiertest.SeedOr(t, 1))
	if o.finding != "" {
		t.Fatalf("%s\n%s", o.finding, o.trace[max(0, len(o.trace)-16<<10):])
	}
	if !strings.Contains(string(o.trace), coveredMark+"unpacking\n") {
		t.Error("no archive was unpacked")
	}
}

// runLocks has only the episodes of locks_test.go, with all of the operator's actions and a metadata restore.
func (w *world) runLocks() {
	w.drawPlan()
	w.plan.actions = actions
	w.startCluster()
	w.addRemote()
	for _, trouble := range lockEpisodes((*world).loseCatalog) {
		w.episode(trouble)
	}
	w.finish()
}

// Locked versions and objects outlive the operator's actions, faults and older metadata, and go after their date.
func TestLocks(t *testing.T) {
	tiertest.Standard(t)
	o := program{path: build(t), script: "locks"}.run(tiertest.SeedOr(t, 1))
	if o.finding != "" {
		t.Fatalf("%s\n%s", o.finding, o.trace[max(0, len(o.trace)-16<<10):])
	}
	for _, name := range []string{"kept lock", "metadata restore", "ended locks"} {
		if !strings.Contains(string(o.trace), coveredMark+name+"\n") {
			t.Errorf("the run has no %s", name)
		}
	}
}
