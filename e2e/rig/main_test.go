package rig_test

import (
	"os/exec"
	"runtime"
	"testing"

	"github.com/atollstore/atoll/e2e/rig"
)

func TestMain(m *testing.M) {
	rig.ServeDisk()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newCluster starts servers on links of mbits Mbit/s. Their logs are shown if the test fails.
// They do not scrub, since that would count as reads.
func newCluster(t *testing.T, mbits int, model rig.Model, roles ...string) *rig.Cluster {
	t.Helper()
	w, err := rig.NewWorld()
	must(t, err)
	c := &rig.Cluster{World: w, Mbits: mbits, Model: model, Args: []string{"--scrub-rate", "0"}}
	t.Cleanup(func() {
		c.Kill()
		for _, s := range c.Servers {
			if err := s.Crashed(); err != nil {
				t.Error(err)
			}
			if t.Failed() {
				t.Logf("log of %s:\n%s", s.Name, s.Tail(25))
			}
		}
	})
	must(t, c.Add(t.Context(), roles...))
	return c
}

// occupyProcessors keeps two processes spinning for each processor until the test ends.
func occupyProcessors(t *testing.T) {
	for range 2 * runtime.GOMAXPROCS(0) {
		spin := exec.CommandContext(t.Context(), "sh", "-c", "while :; do :; done")
		must(t, spin.Start())
		t.Cleanup(func() { _ = spin.Wait() }) // The context has killed it.
	}
}
