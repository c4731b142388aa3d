package chaos

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// statusGoal is how long a client may wait while status says HEALTHY. statusLimit replaces it in the
// fixed list, which must pass on a busy machine.
const (
	statusGoal  = 15 * time.Second
	statusLimit = 25 * time.Second
)

// A cluster goes through one fault of each family; TestChaos has the kills and restarts.
// CHAOS_FAULT replaces the list with its own, separated by commas.
func TestFaultFamilies(t *testing.T) {
	tiertest.Extended(t)
	if !inWorld(t) {
		return
	}
	type step struct {
		fault   string
		atLeast time.Duration
	}
	steps := []step{
		{"pause the owner", 6 * time.Second},
		{"pause each controller", 0},
		{"revoke the lease", 0},
		{"close the data port", statusLimit + statusLead + 3*time.Second},
		{"cut the primary one way", 6 * time.Second},
		{"cut the primary in part", 6 * time.Second},
		{"cut from etcd's leader", 6 * time.Second},
		{"drop large packets", 6 * time.Second},
		{"hung disk", 6 * time.Second},
		{"busy clients vanish", 0},
		{"lose quorum", 5 * time.Second},
		{"failing disk", 2 * time.Second},
		{"flip bits", 0},
		{"small media", 0},
	}
	d := newDrill(t, tiertest.SeedOr(t, 1))
	d.r.Think, d.load.MinRest = 100*time.Millisecond, 400*time.Millisecond // Faults, not load, are to cause the waits.
	d.n.SmallMedia = 30
	d.addRegisters(t, statusLimit)
	if list := os.Getenv("CHAOS_FAULT"); list != "" {
		steps, d.statusWait = nil, statusGoal
		for name := range strings.SplitSeq(list, ",") {
			steps = append(steps, step{name, d.n.Duration(name)})
		}
	}
	for _, s := range steps {
		repaired := false
		t.Run(s.fault, func(t *testing.T) {
			d.run(t, false, s.atLeast, s.fault)
			repaired = true
		})
		if !repaired {
			return
		}
	}
	d.finish(t)
}

// addRegisters gives all later rounds readers and writers at every server.
func (d *drill) addRegisters(t *testing.T, statusWait time.Duration) {
	t.Helper()
	registers, err := NewRegisters(t.Context(), d.Cluster)
	must(t, err)
	d.n.Registers, d.statusWait = registers, statusWait
}

// startRegisters brings the registers and the recorder's volume to one primary.
func (d *drill) startRegisters(t *testing.T, fault string) {
	t.Helper()
	primary := d.n.PrimaryFor(t.Context(), fault)
	must(t, primary.acquire(t.Context(), volume))
	must(t, d.n.Registers.Start(t.Context(), primary))
	must(t, d.n.Registers.AllServed(t.Context(), recoveryLimit))
}

// judgeRegisters ends the registers' round, even if it has failed.
func (d *drill) judgeRegisters(t *testing.T, faults []Fault) {
	t.Helper()
	r := d.n.Registers
	r.MarkRepair()
	r.Stop()
	requests, err := r.Judge()
	if err != nil {
		t.Error(err)
	}
	if err := r.JudgeStatus(d.statusWait); err != nil {
		t.Error(err)
	}
	servers := d.Servers
	if len(faults) == 1 && faults[0].Serving != nil {
		servers = faults[0].Serving
	}
	block, key, file := r.LongestWrite(registerVolume, servers), r.LongestWrite(registerDatabase, servers), r.LongestWrite(registerFiles, servers)
	t.Logf("%d requests to registers judged; longest wait of a write at %s: block %v, key %v, file %v", requests, names(servers), block, key, file)
	if len(faults) == 1 {
		count := d.n.table[faults[0].Name]
		count.Write = max(count.Write, block, key, file)
	}
}
