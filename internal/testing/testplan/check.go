package testplan

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
)

// These budgets bound the estimated seconds of the parts of CI. With linters and compilers they make half an hour.
const (
	quickBudget    = 300
	alwaysBudget   = 150
	shardBudget    = 960
	affectedBudget = 180
)

// maxBudgetUse is the multiple of its budget above which a group is an error, and no longer a warning.
const maxBudgetUse = 1.25

// Check returns a warning for each group that exceeds its time. It returns an error for each that exceeds it by over
// a quarter, each test that no group has, and each entry that names nothing.
func (p *Plan) Check() (warnings []string, err error) {
	warnings, errs := p.checkBudgets()
	return warnings, errors.Join(slices.Concat(p.checkRows(), p.checkSubjects(), errs)...)
}

func (p *Plan) checkRows() (errs []error) {
	unused := maps.Clone(p.rows)
	for _, j := range p.Jobs() {
		delete(unused, j.ID)
		if !j.Listed && j.Name != Others {
			errs = append(errs, fmt.Errorf(`%v is in no shard: "make test-times" adds it to %s`, j.ID, TableFile))
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(unused), ID.compare) {
		errs = append(errs, fmt.Errorf(`%s: there is no test %v: "make test-times" drops its row`, TableFile, id))
	}
	return errs
}

func (p *Plan) checkSubjects() (errs []error) {
	for _, s := range p.subjects {
		if !slices.ContainsFunc(p.tests, s.matches) {
			errs = append(errs, fmt.Errorf("%s: %s matches no file with tests", SubjectsFile, s.pattern))
		}
		for _, name := range s.paths {
			_, err := fs.Stat(p.tree, name)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", SubjectsFile, err))
			}
		}
	}
	for _, j := range p.Jobs() {
		t := j.Tests[0]
		named := slices.ContainsFunc(p.subjects, func(s subject) bool { return s.matches(t) })
		if within(t.File, "e2e") && slices.Contains(Shards(), j.Group) && !named {
			errs = append(errs, fmt.Errorf("%v has no subject: add a line for %s to %s", j.ID, t.File, SubjectsFile))
		}
	}
	return errs
}

func (p *Plan) checkBudgets() (warnings []string, errs []error) {
	budgets := map[Group]float64{Quick: quickBudget, Always: alwaysBudget}
	for _, shard := range Shards() {
		budgets[shard] = shardBudget
	}
	seconds := p.groupSeconds()
	for _, group := range slices.Sorted(maps.Keys(budgets)) {
		text := fmt.Sprintf("%s: the group %q takes %.0f s of its %.0f: make tests cheaper, or move some to a shard that has time left",
			TableFile, group, seconds[group], budgets[group])
		switch use := seconds[group] / budgets[group]; {
		case use > maxBudgetUse:
			errs = append(errs, errors.New(text))
		case use > 1:
			warnings = append(warnings, text)
		}
	}
	return warnings, errs
}
