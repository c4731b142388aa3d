package main

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

func projectPlan(t *testing.T) *testplan.Plan {
	t.Helper()
	plan, err := testplan.Load(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

func TestSuitesLeaveOutNoJob(t *testing.T) {
	plan := projectPlan(t)
	runs := map[testplan.ID]int{}
	for _, name := range []string{"quick", "1", "2", "3", "4"} {
		s, err := selectSuite(plan, options{suite: name})
		if err != nil {
			t.Fatal(err)
		}
		for _, j := range s.jobs {
			runs[j.ID]++
		}
	}
	for _, j := range plan.Jobs() {
		if runs[j.ID] != 1 && j.Group != testplan.Always {
			t.Errorf("%v runs %d times", j.ID, runs[j.ID])
		}
	}
}

func TestSuiteIsNarrowed(t *testing.T) {
	plan := projectPlan(t)
	s, err := selectSuite(plan, options{suite: "tests", run: "^TestSuiteIsNarrowed$/part", packages: []string{"./scripts/..."}})
	if err != nil || len(s.jobs) != 1 || s.jobs[0].Package != "scripts/runtests" {
		t.Errorf("got %d jobs and %v", len(s.jobs), err)
	}
	for _, o := range []options{{suite: "5"}, {suite: "all", run: "("}, {suite: "all", packages: []string{"./e2e", "./script/..."}}} {
		_, err = selectSuite(plan, o)
		if err == nil {
			t.Errorf("%+v is accepted", o)
		}
	}
}

func TestDiskTestsExist(t *testing.T) {
	for _, pattern := range diskTests {
		files, err := filepath.Glob(path.Join("../..", pattern))
		if err != nil || len(files) == 0 {
			t.Errorf("%s matches no file: %v", pattern, err)
		}
	}
}

func TestChangesCountFromTheShardsAdvance(t *testing.T) {
	_, err := exec.LookPath("git")
	if err != nil {
		t.Skip("git is not installed")
	}
	dir := t.TempDir()
	history := exec.Command("sh", "-ec", `git init -q; mkdir .ci
		commit() { git add -A; git -c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -qm change; }
		echo 1 >.ci/shard; commit
		touch landed moved; commit
		echo 2 >.ci/shard; touch first; commit
		mv moved second; commit`)
	history.Dir = dir
	out, err := history.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	_, changed, err := changesSinceLanding(dir)
	if want := []string{".ci/shard", "first", "moved", "second"}; err != nil || !slices.Equal(changed, want) {
		t.Errorf("got %q and %v, want %q", changed, err, want)
	}
}
