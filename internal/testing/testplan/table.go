package testplan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// These files hold the plan. Their paths begin at the root of the tree.
const (
	TableFile    = ".ci/tests.tsv"
	ShardFile    = ".ci/shard"
	SubjectsFile = ".ci/subjects"
)

// Group says which command runs a job.
type Group string

const (
	// Quick is the group of "make test".
	Quick Group = "test"
	// Always is the group that every run of CI adds.
	Always Group = "ci"
)

// Shards returns the groups of which a run of CI has one.
func Shards() []Group { return []Group{"1", "2", "3", "4"} }

// These names stand for several tests of a package.
const (
	// Others are the tests that have no job of their own.
	Others = "(others)"
	// Whole is Others with the standard tests, for a package whose TestMain judges them together.
	Whole = "(whole)"
	// Race is the short tests under the race detector.
	Race = "(race)"
)

// ID names a test or a job. Package is a directory, and "." is the root.
type ID struct{ Package, Name string }

// String returns the package and the name, as the table has them.
func (id ID) String() string { return id.Package + " " + id.Name }

func (id ID) compare(other ID) int {
	return cmp.Or(cmp.Compare(id.Package, other.Package), cmp.Compare(id.Name, other.Name))
}

// Cost is the processor time of a job with its child processes, and its duration, both in seconds.
type Cost struct{ CPU, Wall float64 }

// row is a line of the table.
type row struct {
	Group Group
	Cost
}

const tableHead = `# Each row is a job: its group, its seconds of processor time and of duration, its package and its test.
# The group is "test" (make test), "ci" (every run of CI) or a shard. You may change it.
# "make test-times" adds the rows of new tests; "go doc ./internal/testing/testplan" says more.
`

// lines returns the fields of each line that is neither empty nor a comment.
func lines(text []byte) (all [][]string) {
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) > 0 && fields[0][0] != '#' {
			all = append(all, fields)
		}
	}
	return all
}

func parseTable(text []byte) (map[ID]row, error) {
	rows := map[ID]row{}
	for _, fields := range lines(text) {
		var id ID
		var r row
		line := strings.Join(fields, " ")
		_, err := fmt.Sscanln(line, &r.Group, &r.CPU, &r.Wall, &id.Package, &id.Name)
		if err != nil {
			return nil, fmt.Errorf("%s: %q: want a group, two numbers, a package and a test: %w", TableFile, line, err)
		}
		if r.Group != Quick && r.Group != Always && !slices.Contains(Shards(), r.Group) {
			return nil, fmt.Errorf("%s: %v has the group %q, want %s, %s or one of the shards %v", TableFile, id, r.Group, Quick, Always, Shards())
		}
		if _, twice := rows[id]; twice {
			return nil, fmt.Errorf("%s: %v has two rows", TableFile, id)
		}
		rows[id] = r
	}
	return rows, nil
}

// Table returns the text of TableFile.
func (p *Plan) Table() []byte {
	text := []byte(tableHead)
	for _, id := range slices.SortedFunc(maps.Keys(p.rows), ID.compare) {
		r := p.rows[id]
		text = fmt.Appendf(text, "%s\t%.1f\t%.1f\t%s\t%s\n", r.Group, r.CPU, r.Wall, id.Package, id.Name)
	}
	return text
}

// A new test joins "make test" if it stays within this cost, and that command has time left.
const quickCPU, quickWall = 1.0, 10.0

// Record stores what jobs have cost, and drops the rows of tests that are gone. A job without a row gets a group.
// No other job changes its group, because it could then miss its turn among the shards.
func (p *Plan) Record(costs map[ID]Cost) {
	var added []Job
	present := map[ID]bool{}
	for _, j := range p.Jobs() {
		present[j.ID] = true
		cost, measured := costs[j.ID]
		switch {
		case measured && j.Listed:
			p.rows[j.ID] = row{j.Group, cost}
		case measured:
			j.Cost = cost
			added = append(added, j)
		}
	}
	maps.DeleteFunc(p.rows, func(id ID, _ row) bool { return !present[id] })

	seconds := p.groupSeconds()
	slices.SortStableFunc(added, func(a, b Job) int { return cmp.Compare(b.Seconds(), a.Seconds()) })
	for _, j := range added {
		cheap := j.Name != Race && !j.Extended() && j.CPU <= quickCPU && j.Wall <= quickWall && seconds[Quick]+j.Seconds() <= quickBudget
		j.Group = Quick
		if !cheap && j.Name != Others {
			j.Group = slices.MinFunc(Shards(), func(a, b Group) int { return cmp.Compare(seconds[a], seconds[b]) })
		}
		seconds[j.Group] += j.Seconds()
		p.rows[j.ID] = row{j.Group, j.Cost}
	}
}
