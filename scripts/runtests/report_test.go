package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

var (
	errExit = errors.New("exit status 1")
	batch   = job("p", testplan.Others, "TestA")
)

func job(pkg, name, test string) testplan.Job {
	return testplan.Job{ID: testplan.ID{Package: pkg, Name: name}, Tests: []testplan.Test{{ID: testplan.ID{Package: pkg, Name: test}}}}
}

// reportOf returns the report of one job. Its events are separated by semicolons, and have an action, a test and an output.
func reportOf(j testplan.Job, events string, exit error, strict bool) (string, error) {
	var in bytes.Buffer
	for text := range strings.FieldsFuncSeq(events, func(r rune) bool { return r == ';' }) {
		f := strings.Split(text, ",")
		_ = json.NewEncoder(&in).Encode(event{Action: f[0], Test: f[1], Output: "    b_test.go:1: " + f[2] + "\n", Package: module + "/p"})
	}
	var out strings.Builder
	t := newTally(&out, strict)
	t.addJob(j, in.Bytes(), exit, script+" race")
	err := t.summarize([]string{"a note"})
	return out.String(), err
}

func TestReport(t *testing.T) {
	for _, c := range []struct {
		name, events string
		exit         error
		strict, ok   bool
		want         string
	}{
		{"nothing ran", "", nil, false, false, "0 passed, 0 failed"},
		{"missing program", "pass,TestA,;output,TestB,no fio;skip,TestB,", nil, false, true, "no fio\n  p TestB\n1 passed, 0 failed, 1 skipped\na note\n"},
		{"missing program in CI", "pass,TestA,;output,TestB,no fio;skip,TestB,", nil, true, false, "no fio\n1 passed, 1 failed, 0 skipped"},
		{"tier in CI", "pass,TestA,;output,TestB,tier: long;skip,TestB,", nil, true, true, "1 passed, 0 failed, 1 skipped"},
		{"failure", "pass,TestA,;output,TestB,wrong;fail,TestB,", errExit, false, false, "FAILED p TestB\n  b_test.go:1: wrong\n1 passed, 1 failed"},
		{"timeout", "pass,TestA,;output,TestB,hung", errExit, false, false, "hung"},
		{"exit code after PASS", "pass,TestA,;pass,,", errExit, false, false, "FAILED p (others): exit status 1"},
	} {
		out, err := reportOf(batch, c.events, c.exit, c.strict)
		if (err == nil) != c.ok || !strings.Contains(out, c.want) {
			t.Errorf("%s: %v, with the report:\n%s", c.name, err, out)
		}
	}
}

func TestJobMustRunItsTest(t *testing.T) {
	out, _ := reportOf(job("p", "TestA", "TestA"), "output,,no tests to run;pass,,", nil, false)
	if !strings.Contains(out, "FAILED p TestA: its process has not run it") {
		t.Errorf("got the report:\n%s", out)
	}
}

func TestReportEndsWithRepeats(t *testing.T) {
	const command = script + " -run '^TestA$' race"
	for _, c := range []struct{ name, events, want string }{
		{"subtest", "output,TestA,seed: ATOLL_SEED=7;output,TestA,seed: ATOLL_SEED=8;fail,TestA/b,;fail,TestA,", "ATOLL_SEED=7 " + command},
		{"another's seed", "output,TestB,seed: ATOLL_SEED=7;pass,TestB,;fail,TestA,", command},
		{"timeout", "run,TestB,;output,TestB,x;pause,TestB,;run,TestA,;output,TestA,x", command},
		{"leak after the tests", "run,TestA,;pass,TestA,", script + " race"},
	} {
		out, err := reportOf(batch, c.events, errExit, true)
		if err == nil || !strings.HasSuffix(out, "a note\nrepeat: "+c.want+" ./p\n") {
			t.Errorf("%s: %v, with the report:\n%s", c.name, err, out)
		}
	}
}
