package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// outcome is what the run of a seed has shown.
type outcome struct {
	seed      uint64
	trace     []byte
	finding   string // finding is empty if the seed has passed.
	simulated time.Duration
}

var (
	passedLine  = regexp.MustCompile(` sim ` + passedMark + `(.*)`)
	coveredLine = regexp.MustCompile(` sim ` + coveredMark + `(.*)`)
	findingLine = regexp.MustCompile(`(?m)` + findingMark + `.*|^(panic|fatal error|SIGQUIT): .*`)
)

// A run counts as spinning after silenceLimit of real time without output, and after runLimit in all.
const (
	silenceLimit = 3 * time.Minute
	runLimit     = 20 * time.Minute
)

// program is the built simulation, and the known bug that it switches on, if any.
type program struct {
	path, bug string
	script    string
}

// run runs a seed in a process of its own.
func (p program) run(seed uint64) outcome {
	trace, err := p.trace(seed)
	o := outcome{seed: seed, trace: trace}
	if passed := passedLine.FindSubmatch(trace); passed != nil && err == nil {
		o.simulated, _ = time.ParseDuration(string(passed[1]))
	} else {
		o.finding = cmp.Or(string(findingLine.Find(trace)), fmt.Sprint("the run ended early: ", err))
	}
	return o
}

func (p program) trace(seed uint64) ([]byte, error) {
	dir, err := os.MkdirTemp("", "atoll-sim-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(context.Background(), runLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nice", p.path, "-test.run=^TestOneSeed$") // Tests in real time go first.
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }, 10*time.Second
	cmd.Env = []string{
		"ATOLL_SIM_PROCESS=1", fmt.Sprint("ATOLL_SEED=", seed), "ATOLL_RUNTIME_DIR=" + workDir + "/run", "TZ=UTC", "GOMAXPROCS=1", "GOGC=off",
		"GODEBUG=gcstoptheworld=2,asyncpreemptoff=1,tlsmlkem=0,updatemaxprocs=0,memprofilerate=0", "ATOLL_SIM_BUG=" + p.bug,
	}
	if p.script != "" {
		cmd.Env = append(cmd.Env, scriptVariable+"="+p.script)
	}
	out := &watchedOutput{silence: time.AfterFunc(silenceLimit, cancel)}
	defer out.silence.Stop()
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, out, out
	err = cmd.Run()
	return out.text, err
}

type watchedOutput struct {
	text    []byte
	silence *time.Timer
}

func (o *watchedOutput) Write(p []byte) (int, error) {
	o.text = append(o.text, p...)
	o.silence.Reset(silenceLimit)
	return len(p), nil
}

// runAll runs seeds on all processors. It never calls the iterator and report at the same time.
func (p program) runAll(seeds iter.Seq[uint64], report func(outcome)) {
	results, running := make(chan outcome), 0
	for seed := range seeds {
		go func() { results <- p.run(seed) }()
		if running++; running == runtime.GOMAXPROCS(0) {
			report(<-results)
			running--
		}
	}
	for range running {
		report(<-results)
	}
}

// check fails the test on a finding.
func (o outcome) check(t *testing.T) {
	t.Helper()
	if o.finding != "" {
		t.Errorf("%s\nrepeat: ATOLL_SEED=%d make simulate", o.finding, o.seed)
	}
}

// save writes the trace to bin/KIND-SEED.log.
func (o outcome) save(t *testing.T, kind string) {
	t.Helper()
	name := fmt.Sprintf("bin/%s-%d.log", kind, o.seed)
	clienttest.NoError(t, os.MkdirAll(filepath.Join(projectRoot, "bin"), 0o777))
	clienttest.NoError(t, os.WriteFile(filepath.Join(projectRoot, name), o.trace, 0o666))
	t.Log("the trace is in", name)
}

// fixedSeeds are quick, and cover most features and faults between them.
var fixedSeeds = []uint64{1, 13, 22, 2, 3, 7, 9, 11, 17, 19}

func TestFixedSeeds(t *testing.T) {
	tiertest.Standard(t)
	p := program{path: build(t)}
	covered, digests := map[string]bool{}, map[uint64][sha256.Size]byte{}
	const twice = 3
	replayed := 0
	p.runAll(slices.Values(slices.Concat(fixedSeeds, fixedSeeds[:twice])), func(o outcome) {
		o.check(t)
		for _, match := range coveredLine.FindAllSubmatch(o.trace, -1) {
			covered[string(match[1])] = true
		}
		if digests[o.seed] == o.digest() {
			replayed++
		}
		digests[o.seed] = o.digest()
	})
	if replayed < twice-1 {
		t.Errorf("%d of %d seeds replay in another process", replayed, twice)
	}
	dataPaths := []string{"chained write", "replica read", compressedSegment}
	for _, path := range dataPaths {
		if !covered[path] {
			t.Errorf("no seed has a %s", path)
		}
	}
	// Any change of the product changes the histories, so no seed is sure to cover a certain feature.
	if want := len(actions) + len(faults) + len(dataPaths); len(covered) < want {
		t.Errorf("the seeds cover %q, want at least %d", slices.Sorted(maps.Keys(covered)), want)
	}
}

// TestSearch is "make simulate". It runs new seeds for SIM_TIME, and every tenth twice. With ATOLL_SEED it
// runs that one, and keeps its trace.
func TestSearch(t *testing.T) {
	if os.Getenv("SIM_TIME") == "" {
		tiertest.Separate(t, "make simulate")
	}
	length, err := time.ParseDuration(os.Getenv("SIM_TIME"))
	if err != nil {
		t.Fatal("SIM_TIME: ", err)
	}
	p := program{path: build(t)}
	if seed, chosen := tiertest.ChosenSeed(t); chosen {
		o := p.run(seed)
		o.check(t)
		o.save(t, "simulation")
		return
	}
	newSeeds := func(yield func(uint64) bool) {
		for seed, end := tiertest.Seed(t), time.Now().Add(length); time.Now().Before(end) && yield(seed); seed++ {
			if seed%10 == 0 && !yield(seed) {
				return
			}
		}
	}
	var seeds, findings, twice, replayed int
	var simulated time.Duration
	traces := map[uint64][sha256.Size]byte{}
	p.runAll(newSeeds, func(o outcome) {
		o.check(t)
		if o.finding != "" { // Now and then a seed does not replay, and this trace is all there is.
			o.save(t, "finding")
		}
		if first, again := traces[o.seed]; again {
			twice++
			if first == o.digest() {
				replayed++
			}
			return
		}
		seeds, simulated, traces[o.seed] = seeds+1, simulated+o.simulated, o.digest()
		if o.finding != "" {
			findings++
		}
	})
	t.Logf("%d seeds, %.1f simulated hours, %d findings; %d of %d replayed exactly", seeds, simulated.Hours(), findings, replayed, twice)
}

// digest sums up the trace. It leaves out the stacks after a finding, which contain addresses.
func (o outcome) digest() [sha256.Size]byte {
	if at := findingLine.FindIndex(o.trace); at != nil {
		return sha256.Sum256(o.trace[:at[1]])
	}
	return sha256.Sum256(o.trace)
}
