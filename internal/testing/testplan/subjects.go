package testplan

import (
	"cmp"
	"path"
	"slices"
)

// subject is a line of SubjectsFile: a pattern for files of tests, and the files or directories that they test.
type subject struct {
	pattern string
	paths   []string
}

func parseSubjects(text []byte) (all []subject) {
	for _, fields := range lines(text) {
		all = append(all, subject{fields[0], fields[1:]})
	}
	return all
}

func (s subject) matches(t Test) bool {
	matched, _ := path.Match(s.pattern, t.File) // A malformed pattern matches no test, which Check reports.
	return matched
}

// A change is nearest to a test when it is in the test's own file.
const (
	inOwnFile = iota
	inSubject
	unrelated
)

// distance returns how near the changed files come to a test.
func (p *Plan) distance(t Test, changed []string) int {
	if slices.Contains(changed, t.File) {
		return inOwnFile
	}
	for _, file := range changed {
		// The directory e2e holds tests of every subject, so a change to one of them says nothing about the others.
		beside := path.Dir(file) == t.Package || within(file, path.Join(t.Package, "testdata"))
		if beside && t.Package != "e2e" && path.Ext(file) != ".md" {
			return inSubject
		}
		for _, s := range p.subjects {
			if s.matches(t) && slices.ContainsFunc(s.paths, func(dir string) bool { return within(file, dir) }) {
				return inSubject
			}
		}
	}
	return unrelated
}

// Affected returns the jobs of the other shards whose subject is among the changed files. Those that do not fit
// into the time for such jobs are deferred to their own shard. Changed tests come first, and then the cheapest.
func (p *Plan) Affected(changed []string) (jobs, deferred []Job) {
	var related []Job
	distances := map[ID]int{}
	for _, j := range p.Jobs() {
		if j.Group == p.Shard || !slices.Contains(Shards(), j.Group) {
			continue
		}
		distances[j.ID] = unrelated
		for _, t := range j.Tests {
			distances[j.ID] = min(distances[j.ID], p.distance(t, changed))
		}
		if distances[j.ID] != unrelated {
			related = append(related, j)
		}
	}
	slices.SortStableFunc(related, func(a, b Job) int {
		return cmp.Or(cmp.Compare(distances[a.ID], distances[b.ID]), cmp.Compare(a.Seconds(), b.Seconds()))
	})
	for _, j := range related {
		if Seconds(jobs)+j.Seconds() <= affectedBudget {
			jobs = append(jobs, j)
		} else {
			deferred = append(deferred, j)
		}
	}
	return jobs, deferred
}
