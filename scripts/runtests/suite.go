package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

// suite is the jobs of a run.
type suite struct {
	jobs []testplan.Job
	// notes say what the run leaves out, and which command runs that.
	notes []string
	// packages are all that have tests, also outside the suite.
	packages []string
}

// selectSuite returns the jobs that the command line asks for.
func selectSuite(plan *testplan.Plan, o options) (s suite, err error) {
	keep := func(want func(testplan.Job) bool) {
		s.jobs = slices.DeleteFunc(plan.Jobs(), func(j testplan.Job) bool { return !want(j) })
	}
	s.packages = plan.Packages()
	switch o.suite {
	case "quick":
		keep(func(j testplan.Job) bool { return j.Group == testplan.Quick })
		s.notes = []string{leftOut(plan, s.jobs), `"make test-all" runs them too. It needs root, and installs more programs.`}
	case "extended":
		keep(func(j testplan.Job) bool { return j.Group != testplan.Quick && j.Name != testplan.Race })
	case "ci":
		keep(func(j testplan.Job) bool { return j.Group == testplan.Always || j.Group == plan.Shard })
		err = s.addAffected(plan)
	case "all":
		s.jobs = plan.Jobs()
	case "new":
		keep(func(j testplan.Job) bool { return !j.Listed })
	case "standard":
		keep(func(j testplan.Job) bool { return !j.Extended() && j.Name != testplan.Race })
	case "tests", "long":
		keep(func(j testplan.Job) bool { return j.Name != testplan.Race })
	case "short":
		s.jobs = plan.ShortJobs(testplan.Whole)
	case "race":
		s.jobs = plan.ShortJobs(testplan.Race)
	default:
		if !slices.Contains(testplan.Shards(), testplan.Group(o.suite)) {
			return s, fmt.Errorf(`there is no suite %q; "go doc ./scripts/runtests" lists them`, o.suite)
		}
		keep(func(j testplan.Job) bool { return j.Group == testplan.Group(o.suite) })
	}
	if err != nil {
		return s, err
	}
	return s, s.narrow(o)
}

// leftOut describes the jobs of the plan that a run lacks.
func leftOut(plan *testplan.Plan, run []testplan.Job) string {
	var tests, race int
	var seconds float64
	for _, j := range plan.Jobs() {
		if slices.ContainsFunc(run, func(r testplan.Job) bool { return r.ID == j.ID }) {
			continue
		}
		seconds += j.Seconds()
		if j.Name == testplan.Race {
			race++
		} else {
			tests += len(j.Tests)
		}
	}
	return fmt.Sprintf("left out: %d slow tests and %d packages' race tests, %.0f minutes on two cores.", tests, race, seconds/60)
}

// addAffected adds the jobs of other shards whose subject has changed since the last landing.
func (s *suite) addAffected(plan *testplan.Plan) error {
	base, changed, err := changesSinceLanding(".")
	if err != nil {
		return err
	}
	affected, deferred := plan.Affected(changed)
	s.jobs = append(s.jobs, affected...)
	age, err := output("git", "log", "-1", "--format=%h of %cs", base)
	if err != nil {
		return err
	}
	s.notes = []string{
		fmt.Sprintf("ran shard %s, which was chosen after commit %s.", plan.Shard, age),
		fmt.Sprintf("ran %d jobs of other shards, for the changes since that commit.", len(affected)),
	}
	if len(deferred) > 0 {
		s.notes = append(s.notes, fmt.Sprintf("left out for time: %d more jobs whose subject has changed.", len(deferred)))
	}
	s.notes = append(s.notes, `"make test-all" runs every shard.`)
	return nil
}

// changesSinceLanding returns the parent of the commit that last advanced the shard, and the files that differ from it.
func changesSinceLanding(dir string) (base string, changed []string, err error) {
	advanced, err := output("git", "-C", dir, "log", "-1", "--format=%P", "--", testplan.ShardFile)
	if err != nil || advanced == "" {
		return "", nil, fmt.Errorf("git has no history before the last change of %s (%v); get it with: git fetch --unshallow", testplan.ShardFile, err)
	}
	base = strings.Fields(advanced)[0]
	names, err := output("git", "-C", dir, "diff", "--name-only", "--no-renames", base, "--")
	return base, strings.Split(names, "\n"), err
}

// narrow keeps the jobs of the given packages that have a test to run.
func (s *suite) narrow(o options) error {
	top, _, _ := strings.Cut(o.run, "/")
	pattern, err := regexp.Compile(top)
	if err != nil {
		return fmt.Errorf("-run: %w", err)
	}
	for _, given := range o.packages {
		if !slices.ContainsFunc(s.packages, func(dir string) bool { return inPackages(dir, []string{given}) }) {
			return fmt.Errorf("%s is no package with tests; flags go before the suite", given)
		}
	}
	s.jobs = slices.DeleteFunc(s.jobs, func(j testplan.Job) bool {
		matches := slices.ContainsFunc(j.Tests, func(t testplan.Test) bool { return pattern.MatchString(t.Name) })
		return !matches || !inPackages(j.Package, o.packages)
	})
	if len(s.jobs) == 0 && o.suite != "new" {
		return fmt.Errorf("the suite %q has no such tests", o.suite)
	}
	return nil
}

// inPackages reports whether a directory matches one of the patterns, such as ./e2e or ./internal/..., if there are any.
func inPackages(dir string, patterns []string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool {
		pattern = filepath.Clean(pattern)
		parent, below := strings.CutSuffix(pattern, "...")
		return dir == pattern || below && strings.HasPrefix(dir+"/", parent)
	})
}

func (s suite) print(out io.Writer) {
	for _, j := range s.jobs {
		fmt.Fprintf(out, "%s\t%.1f\t%.1f\t%s\t%s\n", j.Group, j.CPU, j.Wall, j.Package, j.Name)
	}
	fmt.Fprintf(out, "%d jobs, %.1f minutes on two cores\n", len(s.jobs), testplan.Seconds(s.jobs)/60)
}

// output runs a program, and returns what it has printed.
func output(name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	return strings.TrimSpace(string(out)), err
}
