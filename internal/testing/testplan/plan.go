package testplan

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// Plan is a tree's tests with the files that assign them.
type Plan struct {
	// Shard is the shard that CI runs for this tree.
	Shard Group

	tree     fs.FS
	tests    []Test
	rows     map[ID]row
	subjects []subject
}

// Load reads the plan of a tree.
func Load(tree fs.FS) (*Plan, error) {
	table, errTable := fs.ReadFile(tree, TableFile)
	shard, errShard := fs.ReadFile(tree, ShardFile)
	subjects, errSubjects := fs.ReadFile(tree, SubjectsFile)
	err := errors.Join(errTable, errShard, errSubjects)
	if err != nil {
		return nil, err
	}
	p := &Plan{Shard: Group(strings.TrimSpace(string(shard))), tree: tree, subjects: parseSubjects(subjects)}
	if !slices.Contains(Shards(), p.Shard) {
		return nil, fmt.Errorf("%s says %q, want one of %v", ShardFile, p.Shard, Shards())
	}
	p.rows, err = parseTable(table)
	if err != nil {
		return nil, err
	}
	p.tests, err = scan(tree)
	return p, err
}

// Job is the work of one test process.
type Job struct {
	ID
	Group Group
	Cost
	// Listed reports that the table has the job. Otherwise its group is Quick, so that a new test runs immediately.
	Listed bool
	// Tests are the tests that the job runs.
	Tests []Test
	// Skip names the tests that a job of Others or Whole leaves to other jobs.
	Skip []string
}

// Jobs divides the tests into jobs. Each test is in exactly one, apart from the jobs of the race detector.
func (p *Plan) Jobs() []Job {
	var jobs []Job
	for _, pkg := range p.Packages() {
		tests := p.testsOf(pkg)
		if p.has(ID{pkg, Race}) || needsRace(pkg) {
			jobs = append(jobs, p.job(ID{pkg, Race}, tests))
		}
		others := p.job(ID{pkg, Others}, nil)
		if p.has(ID{pkg, Whole}) {
			others = p.job(ID{pkg, Whole}, nil)
		}
		for _, t := range tests {
			if t.Extended || t.slow() && others.Name != Whole || p.has(t.ID) {
				jobs = append(jobs, p.job(t.ID, []Test{t}))
				others.Skip = append(others.Skip, t.Name)
			} else {
				others.Tests = append(others.Tests, t)
			}
		}
		if len(others.Tests) > 0 {
			jobs = append(jobs, others)
		}
	}
	return jobs
}

// needsRace reports whether a package must have a job of the race detector. A row in the table gives any other one too.
func needsRace(pkg string) bool {
	return within(pkg, "internal/gateway") || within(pkg, "internal/server/frontend") || within(pkg, "internal/base/host")
}

// ShortJobs returns a job with the name Whole or Race for each package that has short tests.
func (p *Plan) ShortJobs(name string) (jobs []Job) {
	for _, pkg := range p.Packages() {
		if !within(pkg, "e2e") && !within(pkg, "internal/testing/sim") {
			jobs = append(jobs, p.job(ID{pkg, name}, p.testsOf(pkg)))
		}
	}
	return jobs
}

func (p *Plan) has(id ID) bool {
	_, found := p.rows[id]
	return found
}

func (p *Plan) job(id ID, tests []Test) Job {
	r, listed := p.rows[id]
	return Job{ID: id, Group: cmp.Or(r.Group, Quick), Cost: r.Cost, Listed: listed, Tests: tests}
}

// Packages returns the directories that have tests, in order.
func (p *Plan) Packages() (all []string) {
	for _, t := range p.tests {
		all = append(all, t.Package)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (p *Plan) testsOf(pkg string) (tests []Test) {
	for _, t := range p.tests {
		if t.Package == pkg {
			tests = append(tests, t)
		}
	}
	return tests
}

// Single reports whether the job is the one test that it is named after.
func (j Job) Single() bool { return j.Name == j.Tests[0].Name }

// Extended reports whether the job is one test with the mark tiertest.Extended.
func (j Job) Extended() bool { return j.Single() && j.Tests[0].Extended }

// Alone reports whether the job needs the machine to itself. Its servers must keep up with real time, or, in
// TestCSIOutages, three clusters run in namespaces that have no slots.
func (j Job) Alone() bool {
	named := j.Package == "e2e" && (j.Name == "TestStalls" || j.Name == "TestCSIOutages")
	return j.Extended() && (j.Package == "e2e/chaos" || j.Package == "e2e/rig" || named)
}

// cores is the size of the machine for which times are estimated.
const cores = 2

// MaxJobs returns how many jobs run at a time on so many cores, and how many clusters. Servers are idle while they
// start or wait, and then need the processors at the same moment. More of them starve one another until their leases end.
func MaxJobs(cores int) int { return cores + 1 }

// Seconds estimates how much the job adds to a run. Its duration was measured beside other jobs.
func (j Job) Seconds() float64 {
	if j.Alone() {
		return j.Wall
	}
	return j.Wall / float64(MaxJobs(cores))
}

// Seconds estimates how long jobs take together on two cores, once they are compiled.
func Seconds(jobs []Job) (sum float64) {
	for _, j := range jobs {
		sum += j.Seconds()
	}
	return sum
}

func (p *Plan) groupSeconds() map[Group]float64 {
	seconds := map[Group]float64{}
	for _, j := range p.Jobs() {
		seconds[j.Group] += j.Seconds()
	}
	return seconds
}
