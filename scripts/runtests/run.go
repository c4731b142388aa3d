package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

// outputDelay is how long a process that a job has left behind may keep its output open. The job then fails.
const outputDelay = time.Minute

// runner runs the jobs of a suite.
type runner struct {
	options
	binaries  *binaries
	dirs      workDirs
	env       []string
	test2json string
	events    io.Writer

	mu      sync.Mutex // It guards the fields below.
	tally   *tally
	running map[testplan.ID]time.Time
	ended   []testplan.Job
	failed  int
	costs   map[testplan.ID]testplan.Cost // It has the jobs that have passed, and have run whole.
}

// runSuite builds and runs the jobs, prints the report, and returns the costs of those that have passed.
func runSuite(ctx context.Context, s suite, o options) (costs map[testplan.ID]testplan.Cost, err error) {
	if len(s.jobs) == 0 {
		return nil, nil
	}
	r := &runner{
		options: o, events: io.Discard, tally: newTally(os.Stdout, os.Getenv("CI") != "" || o.record), // A test that skips would seem cheap.
		running: map[testplan.ID]time.Time{}, costs: map[testplan.ID]testplan.Cost{},
	}
	if name := os.Getenv("TEST_EVENTS"); name != "" {
		file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		r.events = file
	}
	err = r.compile(ctx, s)
	if err != nil {
		return nil, err
	}
	r.dirs, err = makeWorkDirs(os.Getenv("TEST_DISK") != "" || o.suite == "long")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.dirs.remove()) }()
	limit := number("TEST_JOBS", testplan.MaxJobs(runtime.GOMAXPROCS(0)))
	err = r.prepare(limit)
	if err != nil {
		return nil, err
	}

	fmt.Printf("running %d jobs, the longest first; two cores take about %s\n", len(s.jobs), clock(time.Duration(testplan.Seconds(s.jobs))*time.Second))
	fmt.Println("their data is in", strings.Join(slices.Compact([]string{r.dirs.memory, r.dirs.disk}), " and "))
	p := startProgress(os.Stdout, func() string { return r.state(s.jobs) })
	schedule(ctx, s.jobs, limit, func(j testplan.Job) { r.runJob(ctx, j) })
	took := p.stop()
	if ctx.Err() != nil {
		return nil, errors.New("interrupted")
	}
	notes := append([]string{fmt.Sprintf("the tests took %s, and %s of processor time.", clock(took), clock(r.processorTime()))}, s.notes...)
	return r.costs, r.tally.summarize(notes)
}

// number returns the positive value of a variable, or else the default.
func number(variable string, usual int) int {
	n, _ := strconv.Atoi(os.Getenv(variable))
	return cmp.Or(max(n, 0), usual)
}

func (r *runner) compile(ctx context.Context, s suite) error {
	root, err := os.Getwd()
	if err != nil {
		return err
	}
	fmt.Println("compiling the tests into", binaryDir)
	p := startProgress(os.Stdout, func() string { return "compiling; the first time, this takes some minutes" })
	defer func() { fmt.Println("compiling took", clock(p.stop())) }()
	r.binaries, err = build(ctx, root, s)
	if err != nil {
		return err
	}
	r.test2json, err = output(goProgram(), "tool", "-n", "test2json")
	return err
}

// prepare makes the environment of all jobs.
func (r *runner) prepare(clusters int) error {
	goroot, err := output(goProgram(), "env", "GOROOT")
	// Clients in tests must not find a cluster of whoever runs them.
	own := []string{"SERVER", "RUNTIME_DIR", "TOKEN", "TOKEN_FILE", "USER", "PASSWORD", "PASSWORD_FILE", "CA_FILE"}
	r.env = slices.DeleteFunc(os.Environ(), func(entry string) bool {
		return slices.ContainsFunc(own, func(name string) bool { return strings.HasPrefix(entry, "ATOLL_"+name+"=") })
	})
	r.env = append(r.env, "ATOLL_TIER=extended", "ATOLL_CLUSTER_SLOTS="+r.dirs.disk, "PATH="+goroot+"/bin:"+os.Getenv("PATH"))
	for slot := range clusters {
		err = errors.Join(err, os.WriteFile(filepath.Join(r.dirs.disk, fmt.Sprint("slot.", slot)), nil, 0o666))
	}
	if r.suite == "long" {
		r.env = append(r.env, "ATOLL_LONG=1")
	}
	if r.binaries.program == "" {
		return err
	}
	// Other users can read this copy. Later entries win, so a program that the caller has named is kept.
	program := filepath.Join(r.dirs.disk, "atoll")
	_, errCopy := output("install", r.binaries.program, program)
	r.env = slices.Insert(r.env, 0, "ATOLL_BINARY="+program)
	if r.suite != "long" { // The long chaos builds a program whose clock it can set.
		r.env = slices.Insert(r.env, 0, "CHAOS_PROGRAM="+program)
	}
	return errors.Join(err, errCopy)
}

// arguments returns the command line of a job.
func (r *runner) arguments(j testplan.Job) []string {
	timeout := "20m"
	if r.suite == "long" {
		timeout = "3h"
	}
	args := []string{r.binaries.of(j), "-test.v=test2json", "-test.paniconexit0", "-test.parallel=4", "-test.timeout=" + timeout}
	if r.suite == "short" || j.Name == testplan.Race {
		args = append(args, "-test.short")
	}
	if len(j.Skip) > 0 {
		args = append(args, "-test.skip=^("+strings.Join(j.Skip, "|")+")$")
	}
	pattern := r.run
	if j.Single() {
		pattern = "^" + j.Name + "$"
		if _, subtests, found := strings.Cut(r.run, "/"); found {
			pattern += "/" + subtests
		}
	}
	args = append(args, "-test.run="+pattern)
	// An emulated guest with a small share of a core spends it on its timers, and takes ten times as long.
	if j.Package == "e2e/guest" && os.Geteuid() == 0 {
		args = slices.Insert(args, 0, "nice", "-n", "-10")
	}
	return args
}

// repeatCommand returns the command that runs a job's tests again. The report adds a seed, a test and a package.
func (r *runner) repeatCommand(j testplan.Job) (command string) {
	for _, name := range []string{"ATOLL_SEED", "ATOLL_LONG", "ATOLL_ENCRYPTED", "TEST_DISK"} {
		if value := os.Getenv(name); value != "" {
			command += name + "=" + value + " "
		}
	}
	suite := "tests"
	if j.Name == testplan.Race {
		suite = "race"
	} else if r.suite == "short" || r.suite == "long" {
		suite = r.suite
	}
	return command + script + " " + suite
}

// runJob adds a job's events to the tally when it has ended, so that they do not mix with those of other jobs.
func (r *runner) runJob(ctx context.Context, j testplan.Job) {
	begun := time.Now()
	r.mu.Lock()
	r.running[j.ID] = begun
	r.mu.Unlock()

	args := r.arguments(j)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = filepath.Join(r.binaries.root, j.Package)
	cmd.Env = append(slices.Clip(r.env), "TMPDIR="+r.dirs.of(j), "PWD="+cmd.Dir)
	cmd.WaitDelay = outputDelay
	var out []byte
	var err error
	r.dirs.withOwnMounts(func() { out, err = cmd.CombinedOutput() })
	j.Cost = testplan.Cost{Wall: time.Since(begun).Seconds()}
	if cmd.ProcessState != nil {
		j.CPU = (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	}
	convert := exec.CommandContext(ctx, r.test2json, "-t", "-p", path.Join(module, j.Package))
	convert.Stdin = bytes.NewReader(out)
	events, errConvert := convert.Output()

	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.running, j.ID)
	r.ended = append(r.ended, j)
	if ctx.Err() != nil {
		return
	}
	_, errWrite := r.events.Write(events)
	failedBefore := len(r.tally.failed)
	if r.tally.addJob(j, events, errors.Join(err, errConvert, errWrite), r.repeatCommand(j)) && r.run == "" {
		r.costs[j.ID] = j.Cost
	}
	if len(r.tally.failed) > failedBefore {
		r.failed++
	}
}

// state describes the progress of a run.
func (r *runner) state(all []testplan.Job) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	text := fmt.Sprintf("%d/%d done", len(r.ended), len(all))
	if r.failed > 0 {
		text += fmt.Sprintf(", %d FAILED", r.failed)
	}
	if len(r.running) > 0 {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(r.running)), func(a, b testplan.ID) int { return r.running[a].Compare(r.running[b]) })
		text += fmt.Sprintf("; running %s", path.Base(oldest.Package)+" "+oldest.Name)
	}
	return text
}

func (r *runner) processorTime() (sum time.Duration) {
	for _, j := range r.ended {
		sum += time.Duration(j.CPU * float64(time.Second))
	}
	return sum
}
