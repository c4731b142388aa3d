package chaos

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	// servedGoal is what the project promises for a medium whose owner died, and
	// servedLimit what fails the test: machines that run tests are busy, and some
	// are slow.
	servedGoal  = 4 * time.Second
	servedLimit = 2 * time.Minute
	healLimit   = 5 * time.Minute
	// recoveryGoal and recoveryLimit are the same for every medium after the end of
	// any fault.
	recoveryGoal  = 10 * time.Second
	recoveryLimit = time.Minute

	volume       = "disk1"
	volumeBlocks = 4096
	coded        = "ec=2+2" // survives what three copies do
)

// drill is a cluster with a volume and clients, to which one thing after the
// other happens.
type drill struct {
	*Cluster
	n    *Nemesis
	r    *Recorder
	load *Load

	statusWait time.Duration // how long a register's client may wait while status says HEALTHY
}

// newDrill makes five servers, three of them controllers.
func newDrill(t *testing.T, seed uint64) *drill {
	t.Helper()
	c := newCluster(t, 5, 3)
	redundancy := "replicas=3"
	if seed%2 == 0 {
		redundancy = coded
	}
	if _, err := c.Servers[4].Atoll(t.Context(), "volume", "create", volume, "16M", "--cache", "writethrough", "--redundancy", redundancy); err != nil {
		t.Fatal(err)
	}
	load, err := NewLoad(t.Context(), c, seed)
	must(t, err)
	t.Cleanup(load.Close)
	n := NewNemesis(c, volume, seed)
	n.Load, n.SmallMedia = load, 300
	return &drill{Cluster: c, n: n, r: NewRecorder(c, volume, volumeBlocks, seed), load: load}
}

// must ends the test on an error.
func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var errNotYet = errors.New("not yet")

// served waits until an operation that began after the last Await has succeeded.
func (d *drill) served(t *testing.T, limit time.Duration, what string) time.Duration {
	t.Helper()
	_, err := rig.Eventually(t.Context(), limit, "clients are served", func(context.Context) error {
		if _, ok := d.r.Served(); !ok {
			return errNotYet
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%s: %v; the last error of a client: %s", what, err, d.r.LastError())
	}
	after, _ := d.r.Served()
	return after
}

// run lets clients work, breaks something for a while and mends it, and looks
// whether all is well. With serve, clients must be served while it is broken.
func (d *drill) run(t *testing.T, serve bool, broken time.Duration, names ...string) {
	t.Helper()
	ctx := t.Context()
	var all []Fault
	registers := d.n.Registers
	if registers != nil {
		d.startRegisters(t, names[0])
		defer func() { d.judgeRegisters(t, all) }()
	}
	ops, errs := d.r.Counts()
	d.r.Start()
	defer d.r.Stop()
	steps := d.load.Steps()
	d.load.Start()
	defer func() { // also when the run ends early, for these may be the cause
		if err := errors.Join(d.Crashes(), d.load.Wrong()); err != nil {
			t.Error(err)
		}
		if !t.Failed() {
			return
		}
		for _, s := range d.Servers { // clients of a stopped server's mount cannot end
			s.Signal(syscall.SIGCONT)
		}
		d.load.Stop()
	}()
	must(t, retry.Sleep(ctx, time.Second))
	d.r.Mark()
	begun := time.Now()
	what := ""
	for _, name := range names {
		f, err := d.n.Begin(ctx, name)
		for end := time.Now().Add(servedLimit); (serve || len(names) == 1) && errors.Is(err, errNoTarget) && time.Now().Before(end); {
			must(t, retry.Sleep(ctx, 200*time.Millisecond)) // an election is under way
			f, err = d.n.Begin(ctx, name)
		}
		if errors.Is(err, errNoTarget) && !serve && len(names) > 1 { // such as the leader of etcd, while there is none
			t.Logf("not done: %v", err)
			must(t, errors.Join(d.World.Heal(), d.StartAll(ctx)))
			continue
		}
		must(t, err)
		what += name + " (" + f.What + ") "
		all = append(all, f)
	}
	if slices.Contains(names, "hover at the brim") {
		begun = time.Now() // its time counts from when the cluster is full
	}
	d.r.Await()
	var served time.Duration
	if serve {
		served = d.served(t, servedLimit, what)
	}
	must(t, retry.Sleep(ctx, broken-time.Since(begun)))
	if registers != nil {
		if len(names) == 1 {
			if err := registers.ServedAt(ctx, recoveryLimit, all[0].Serving); err != nil {
				t.Errorf("%swhile it lasts: %v", what, err)
			}
		}
		registers.MarkRepair()
	}
	stall := d.r.Stall()
	if n := len(all); n > 1 && (all[n-1].Name == "failing disk" || all[n-1].Name == "slow disk") {
		slices.Reverse(all) // its server must reach the catalog to take the disk back
	}
	for _, f := range slices.Backward(all) { // the last may hide what the first hit
		if err := f.Mend(ctx); err != nil {
			t.Fatalf("%s: mend %s: %v", what, f.Name, err)
		}
	}
	if !serve {
		d.r.Await()
	}
	back, last, err := d.load.Recovered(ctx, recoveryLimit)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	if back > recoveryGoal {
		t.Logf("%s: all clients were back only after %v (goal %v): %v", what, back.Round(time.Millisecond), recoveryGoal, last)
	}
	if !serve {
		served = d.served(t, healLimit, what+"mended")
	}
	if registers != nil {
		must(t, registers.AllServed(ctx, recoveryLimit))
	}
	green, err := d.Healthy(ctx, healLimit)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	for _, f := range all {
		d.n.Note(f, served, stall, back, green)
	}
	must(t, retry.Sleep(ctx, 300*time.Millisecond))
	if registers != nil {
		registers.Stop()
	}
	d.r.Stop()
	d.load.Stop()
	ops2, errs2 := d.r.Counts()
	t.Logf("%s: served again after %v (goal %v), longest stall %v; green %v after it was mended; %d operations, clients came again %d times",
		what, served.Round(time.Millisecond), servedGoal, stall.Round(time.Millisecond), green.Round(time.Millisecond), ops2-ops, errs2-errs)
	t.Logf("%d steps of the other clients; all were back after %v", d.load.Steps()-steps, back.Round(time.Millisecond))
	d.verify(t)
	must(t, d.load.Verify(ctx, recoveryLimit))
}

// verify reads everything back and judges the histories.
func (d *drill) verify(t *testing.T) {
	t.Helper()
	begun := time.Now()
	var written int
	_, err := rig.Eventually(t.Context(), healLimit, "everything can be read", func(ctx context.Context) (err error) {
		s, err := d.Owner(ctx, volume)
		if err != nil {
			s = d.n.any(d.Servers)
		}
		written, err = d.r.ReadAll(ctx, s)
		return err
	})
	must(t, err)
	v := d.r.Judge()
	d.r.Settle()
	for i, err := range v.Wrong {
		if i < 5 {
			t.Error(err)
		}
	}
	if len(v.Wrong)+v.Undecided > 0 {
		t.Fatalf("%d blocks are wrong, %d could not be judged", len(v.Wrong), v.Undecided)
	}
	t.Logf("%d written blocks read back, %d operations explained; of %d writes without an answer %d took effect (%v)",
		written, v.Ops, v.Unknown, v.Seen, time.Since(begun).Round(time.Millisecond))
}

// finish proves the cluster whole and stops it.
func (d *drill) finish(t *testing.T) {
	t.Helper()
	t.Logf("the worst of each fault:\n%s", d.n.Table())
	_, err := d.Whole(t.Context(), healLimit, volume)
	must(t, err)
	if err := d.Check(t.Context(), d.n.any(d.Servers)); err != nil {
		t.Errorf("check: %v", err)
	}
	d.load.Close()
	if err := errors.Join(d.Stop(), d.Crashes()); err != nil {
		t.Error(err)
	}
	copies, err := d.CompareCopies()
	must(t, err)
	for _, err := range copies.Wrong {
		t.Error(err)
	}
	t.Logf("the copies of %d segments are equal (%d MiB), and there are %d shards", copies.Segments, copies.Bytes>>20, copies.Shards)
}

// A cluster of five servers goes once through what it must survive.
func TestChaos(t *testing.T) {
	tiertest.Extended(t)
	if !inWorld(t, "fio") {
		return
	}
	d := newDrill(t, tiertest.SeedOr(t, 1))
	d.n.SmallMedia = 60
	long := tiertest.FullSize()
	if !long {
		d.r.Think *= 8 // other tests need the processors, too
	}
	for _, s := range []struct {
		fault  string
		broken time.Duration
		outage bool // clients need not be served meanwhile
	}{
		{"missing disk", time.Second, false},
		{"kill the owner", 2 * time.Second, false},
		{"small media", time.Second, true},
		{"pause the owner", 5 * time.Second, false},
		{"cut off a minority", 6 * time.Second, false},
		{"flip bits", time.Second, false},
		{"kill all", time.Second, false},
		{"lose quorum", 15 * time.Second, true},
		{"hover at the brim", 8 * time.Second, true},
		{"rolling restart", 0, true},
	} {
		if s.fault == "flip bits" && !t.Run("fio", d.fio) {
			return
		}
		if slices.Contains([]string{"small media", "flip bits", "lose quorum", "hover at the brim"}, s.fault) && !long { // the slowest
			continue
		}
		if s.fault == "hover at the brim" && d.World.OnDisk { // the servers have no disks of their own to fill
			continue
		}
		if !t.Run(s.fault, func(t *testing.T) { d.run(t, !s.outage, s.broken, s.fault) }) {
			return
		}
	}
	d.finish(t)
}

// fio writes to a volume of its own while a server is killed that is not its
// gateway, sees no error, and finds every byte again.
func (d *drill) fio(t *testing.T) {
	gateway := d.n.any(d.Servers)
	_, err := gateway.Atoll(t.Context(), "volume", "create", "disk2", "64M", "--redundancy", coded)
	must(t, err)
	uri := "nbd+unix:///disk2?socket=" + filepath.Join(gateway.Data, "nbd.sock") // fio knows no certificates
	args := []string{"--name=verify", "--ioengine=nbd", "--uri=" + uri, "--size=64M", "--bs=16k", "--rw=randwrite",
		"--iodepth=8", "--rate_iops=700", "--fsync=64", "--verify=crc32c", "--verify_fatal=1", "--verify_state_save=0"}
	done := make(chan error, 1)
	go func() { done <- gateway.Run("", "fio", args...) }()
	must(t, retry.Sleep(t.Context(), 2*time.Second))
	victim := d.n.any(d.Others(gateway))
	victim.Kill()
	must(t, retry.Sleep(t.Context(), time.Second))
	must(t, d.StartAll(t.Context()))
	if err := <-done; err != nil {
		t.Fatalf("fio through %s while %s was killed: %v", gateway.Name, victim.Name, err)
	}
	t.Logf("fio wrote 64 MiB through %s while %s was killed, and found all again", gateway.Name, victim.Name)
	_, err = d.Healthy(t.Context(), healLimit)
	must(t, err)
}

// CHAOS_TIME=2h, as "make chaos" sets it, has a cluster suffer for that long
// whatever the seed draws, often two things at once.
func TestLong(t *testing.T) {
	if os.Getenv("CHAOS_TIME") == "" {
		tiertest.Separate(t, "make chaos")
	}
	if !inWorld(t) {
		return
	}
	limit, err := time.ParseDuration(os.Getenv("CHAOS_TIME"))
	must(t, err)
	t.Setenv("CHAOS_FOLLOW_AFTER", roamingDelay)
	d := newDrill(t, tiertest.Seed(t))
	moves, err := d.load.AddRoaming(t.Context(), 1)
	must(t, err)
	defer func() {
		t.Logf("the roaming volume moved %d times, the database %d times", moves[0].Load(), moves[1].Load())
	}()
	d.addRegisters(t, statusGoal)
	end := time.Now().Add(limit)
	for round := 1; time.Now().Before(end); round++ {
		names := []string{d.n.Draw()}
		if only := os.Getenv("CHAOS_FAULT"); only != "" {
			names = strings.Split(only, "+")
		}
		if second := d.n.Draw(); d.n.rng.IntN(3) == 0 && len(names) == 1 && together(names[0], second) {
			names = append(names, second)
		}
		t.Logf("round %d, %v left", round, time.Until(end).Round(time.Second))
		d.run(t, false, d.n.Duration(names[0]), names...)
		if t.Failed() {
			break
		}
	}
	d.finish(t)
}

// together says whether two faults may be at work at once: what the first does
// must not keep the second from being done.
func together(a, b string) bool {
	if grayFaults[a] != nil || grayFaults[b] != nil {
		return false
	}
	if a == "move clocks" { // a server may not start until they are right again
		return b == "pause a server" || b == "cut a server off" || b == "cut in two"
	}
	stops := map[string]bool{"move clocks": true, "kill all": true, "restart a server": true, "flip bits": true,
		"stall all": true, "lose quorum": true, "rolling restart": true, "missing disk": true, "small media": true}
	if b == "hover at the brim" || a == "hover at the brim" && b == "fill a disk" {
		return false // they share the ballast
	}
	if a == "hover at the brim" && b == "kill all" {
		return true // recovery without free space
	}
	return a != b && !stops[a] && !stops[b]
}
