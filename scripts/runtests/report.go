package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// maxListed is how many of the tests that a tier leaves out are named.
	maxListed = 10
	// slowest is how many of the slowest tests are named.
	slowest = 25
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
	Command                       string // scripts/test.sh adds it: "go test" with the run's variables and flags.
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
}

// report prints the output of failed tests as they end, and then a summary. It returns an error
// if a test failed or none passed.
func report(in io.Reader, out io.Writer, strict bool) error {
	t := &tally{out: out, strict: strict, output: map[string][]byte{}, skipped: map[string][]string{}, seeds: map[string]string{}, running: map[string]event{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			fmt.Fprintln(out, lines.Text())
			continue
		}
		t.add(e)
	}
	t.summarize()
	if len(t.failed) > 0 || len(t.passed) == 0 {
		return errFailed
	}
	return lines.Err()
}

func (t *tally) add(e event) {
	switch e.Action {
	case "build-output":
		fmt.Fprint(t.out, e.Output)
	case "run", "cont":
		t.running[e.name()] = e
	case "pause":
		delete(t.running, e.name())
	case "output":
		t.noteSeed(e)
		t.output[e.name()] = append(t.output[e.name()], e.Output...)
	case "pass", "fail", "skip":
		if e.Test == "" {
			t.endPackage(e)
		} else {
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

// endPackage also prints the output of tests that a panic or a timeout has cut short.
func (t *tally) endPackage(e event) {
	inPackage := func(name string) bool { return strings.HasPrefix(name, e.name()) }
	for _, name := range slices.Sorted(maps.Keys(t.output)) {
		if !inPackage(name) {
			continue
		}
		if e.Action == "fail" {
			fmt.Fprintf(t.out, "%s", t.output[name])
		}
		test, cutShort := t.running[name]
		if cutShort && e.Action == "fail" {
			t.failed = append(t.failed, name+" was cut short")
			t.noteRepeat(test)
		}
		delete(t.running, name)
		delete(t.output, name)
	}
	if e.Action == "pass" {
		fmt.Fprintf(t.out, "ok  \t%s\t%.1fs\n", e.Package, e.Elapsed)
	}
	if e.Action == "fail" && !slices.ContainsFunc(t.failed, inPackage) {
		t.noteRepeat(e)
		t.failed = append(t.failed, e.name())
	}
}

func (t *tally) summarize() {
	slices.SortFunc(t.passed, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	fmt.Fprintln(t.out, "slowest:")
	for _, e := range t.passed[:min(len(t.passed), slowest)] {
		fmt.Fprintf(t.out, "  %s (%.0fs)\n", e.name(), e.Elapsed)
	}
	skipped := 0
	for _, reason := range slices.Sorted(maps.Keys(t.skipped)) {
		names := t.skipped[reason]
		skipped += len(names)
		fmt.Fprintf(t.out, "skipped %d, %s\n", len(names), reason)
		if len(names) <= maxListed || !strings.HasPrefix(reason, "tier: ") {
			fmt.Fprintf(t.out, "  %s\n", strings.Join(names, "\n  "))
		}
	}
	for _, name := range t.failed {
		fmt.Fprintln(t.out, "FAILED", name)
	}
	fmt.Fprintf(t.out, "%d passed, %d failed, %d skipped\n", len(t.passed), len(t.failed), skipped)
	for _, command := range t.repeats {
		fmt.Fprintln(t.out, "repeat:", command)
	}
}
