package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// script is the command that starts this program.
const script = "bash scripts/test.sh"

// seedLine matches what tiertest.Seed logs.
var seedLine = regexp.MustCompile(`seed: (ATOLL_SEED=\d+)`)

// topLevel returns the event of the top-level test that e belongs to.
func (e event) topLevel() event {
	e.Test, _, _ = strings.Cut(e.Test, "/")
	return e
}

// noteSeed keeps the first seed that a test or one of its subtests has logged.
func (t *tally) noteSeed(e event) {
	found := seedLine.FindStringSubmatch(e.Output)
	if found != nil && t.seeds[e.topLevel().name()] == "" {
		t.seeds[e.topLevel().name()] = found[1] + " "
	}
}

// noteRepeat records the command that repeats a failed test or package. For a subtest it runs the whole
// test, because subtests can depend on earlier ones.
func (t *tally) noteRepeat(e event) {
	e = e.topLevel()
	command := t.command
	if !strings.Contains(command, "ATOLL_SEED=") {
		command = t.seeds[e.name()] + command
	}
	if e.Test != "" {
		command = strings.Replace(command, script, fmt.Sprintf("%s -run '^%s$'", script, e.Test), 1)
	}
	command += " " + strings.Replace(e.Package, module, ".", 1)
	if !slices.Contains(t.repeats, command) {
		t.repeats = append(t.repeats, command)
	}
}
