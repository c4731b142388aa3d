package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

const (
	// maxListed is how many of the tests that skip for one reason are named.
	maxListed = 10
	// slowest is how many of the slowest tests are named.
	slowest = 10
	// maxMessages is how many of a failed test's messages the summary repeats.
	maxMessages = 4

	module = "github.com/atollstore/atoll"
)

// errFailed needs no message, because the report says what has failed.
var errFailed = errors.New("the run has failed")

var (
	logLine = regexp.MustCompile(`(?m)^\s+\S+\.go:\d+: (.*)$`)
	// slotWait matches what tiertest.Cluster logs.
	slotWait = regexp.MustCompile(`waited ([\d.]+) s for a cluster slot`)
	// intended matches the reasons that package tiertest gives.
	intended = regexp.MustCompile(`^(tier|run by|not applicable): `)
)

// event is a line of "go test -json".
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

func (e event) name() string {
	return strings.TrimPrefix(e.Package, module+"/") + " " + e.Test
}

// tally collects the outcomes of a run.
type tally struct {
	out     io.Writer
	strict  bool              // An unintended skip is a failure.
	output  map[string][]byte // It holds what running tests and packages have printed.
	passed  []event
	failed  []string
	skipped map[string][]string // The key is the reason.
	seeds   map[string]string   // The key is a top-level test.
	running map[string]event    // It has the tests that have neither ended nor paused.
	repeats []string
	command string // It repeats the job whose events are being added.
}

func newTally(out io.Writer, strict bool) *tally {
	return &tally{
		out: out, strict: strict,
		output: map[string][]byte{}, skipped: map[string][]string{}, seeds: map[string]string{}, running: map[string]event{},
	}
}

// addJob adds the events of a job that has ended with the given error, and prints the output of its failed tests.
// It reports whether the job has passed.
func (t *tally) addJob(j testplan.Job, events []byte, err error, command string) bool {
	t.command = command
	before, ran := len(t.failed), false
	for line := range bytes.Lines(events) {
		var e event
		err = errors.Join(err, json.Unmarshal(line, &e))
		ran = ran || e.Test != ""
		t.add(e)
	}
	if err == nil && !ran && j.Single() {
		err = errors.New("its process has not run it")
	}
	t.endJob(j, err, len(t.failed) > before)
	return len(t.failed) == before
}

func (t *tally) add(e event) {
	switch e.Action {
	case "run", "cont":
		t.running[e.name()] = e
	case "pause":
		delete(t.running, e.name())
	case "output":
		t.noteSeed(e)
		t.output[e.name()] = append(t.output[e.name()], e.Output...)
	case "pass", "fail", "skip":
		if e.Test != "" {
			t.endTest(e)
		}
	}
}

func (t *tally) endTest(e event) {
	output := t.output[e.name()]
	delete(t.output, e.name())
	delete(t.running, e.name())
	switch e.Action {
	case "pass":
		for _, wait := range slotWait.FindAllSubmatch(output, -1) {
			seconds, _ := strconv.ParseFloat(string(wait[1]), 64)
			e.Elapsed = max(0, e.Elapsed-seconds)
		}
		t.passed = append(t.passed, e)
	case "fail":
		t.failed = append(t.failed, e.name()+lastMessages(output))
		t.noteRepeat(e)
		fmt.Fprintf(t.out, "%s", output)
	case "skip":
		reason := "no reason given"
		if all := logLine.FindAllSubmatch(output, -1); all != nil {
			reason = string(all[len(all)-1][1])
		}
		if t.strict && !intended.MatchString(reason) {
			t.failed = append(t.failed, e.name()+" may not skip in CI: "+reason)
			t.noteRepeat(e)
		} else {
			t.skipped[reason] = append(t.skipped[reason], e.name())
		}
	}
}

// lastMessages returns the first line of a test's last messages, without its servers' logs around them.
func lastMessages(output []byte) (text string) {
	all := logLine.FindAll(output, -1)
	for _, line := range all[max(0, len(all)-maxMessages):] {
		text += fmt.Sprintf("\n  %.500s", strings.TrimSpace(string(line)))
	}
	return text
}

// endJob prints the output of tests that a panic or a timeout has cut short. It notes the job itself as failed
// if no test explains its error, as after a leak of goroutines.
func (t *tally) endJob(j testplan.Job, err error, explained bool) {
	defer clear(t.running)
	defer clear(t.output)
	if err == nil {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(t.output)) {
		fmt.Fprintf(t.out, "%s", t.output[name])
	}
	for _, name := range slices.Sorted(maps.Keys(t.running)) {
		t.failed, explained = append(t.failed, name+" was cut short"), true
		t.noteRepeat(t.running[name])
	}
	if explained {
		return
	}
	t.failed = append(t.failed, fmt.Sprintf("%v: %v", j.ID, err))
	e := event{Package: path.Join(module, j.Package)}
	if j.Single() {
		e.Test = j.Name
	}
	t.noteRepeat(e)
}

// summarize prints the skips, the failures and the notes. It returns an error if a test has failed or none has passed.
func (t *tally) summarize(notes []string) error {
	slices.SortFunc(t.passed, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	fmt.Fprintln(t.out, "slowest:")
	topLevel := slices.DeleteFunc(slices.Clone(t.passed), func(e event) bool { return strings.Contains(e.Test, "/") })
	for _, e := range topLevel[:min(len(topLevel), slowest)] {
		fmt.Fprintf(t.out, "  %s (%.0fs)\n", e.name(), e.Elapsed)
	}
	skipped := 0
	for _, reason := range slices.Sorted(maps.Keys(t.skipped)) {
		names := t.skipped[reason]
		skipped += len(names)
		fmt.Fprintf(t.out, "skipped %d, %s\n", len(names), reason)
		if len(names) <= maxListed {
			fmt.Fprintf(t.out, "  %s\n", strings.Join(names, "\n  "))
		}
	}
	for _, name := range t.failed {
		fmt.Fprintln(t.out, "FAILED", name)
	}
	fmt.Fprintf(t.out, "%d passed, %d failed, %d skipped\n", len(t.passed), len(t.failed), skipped)
	for _, note := range notes {
		fmt.Fprintln(t.out, note)
	}
	for _, command := range t.repeats {
		fmt.Fprintln(t.out, "repeat:", command)
	}
	if len(t.failed) > 0 || len(t.passed) == 0 {
		return errFailed
	}
	return nil
}
