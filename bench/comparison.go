package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/retry"
)

// workload is a row of a comparison, with the goals for a three-server cluster.
type workload struct {
	name      string
	pattern   string // pattern is fio's --rw, or the name of another test.
	blockSize int64
	depth     int
	newSpace  bool // The row writes to a new volume on unused disk space.
	brief     bool // The row is fast enough to run for half the usual time.
	clients   int  // clients counts the busy clients, if there are several volumes.
	neighbour bool // The row measures one extra, nearly idle client.
	goals     []rowGoal

	gatewayGoal float64 // If set, this is the least rate of the target gateway, as a part of that of three.
}

// measureFunc measures a row once.
type measureFunc func(ctx context.Context, row workload, during time.Duration) (sample, error)

// target is a system under test. The report has a line for it in each row that it runs.
type target struct {
	name    string
	takes   func(workload) bool // takes selects the rows to run; nil selects all.
	space   int64               // space estimates the disk usage in bytes.
	start   func(context.Context) (measureFunc, error)
	measure measureFunc // measure is the result of start.
	atoll   bool
}

// beforeSuffix ends the names of the second binary's targets.
const beforeSuffix = "-before"

// binary is a build of Atoll, with the suffix of its targets' names.
type binary struct{ bin, suffix string }

func (b *versionsBench) binaries() []binary {
	if b.before == "" {
		return []binary{{b.bin, ""}}
	}
	return []binary{{b.bin, ""}, {b.before, beforeSuffix}}
}

// layout describes a cluster whose servers run this binary.
func (v binary) layout(servers int, args ...string) layout {
	return layout{bin: v.bin, servers: servers, args: args}
}

// comparison measures rows on targets in interleaved rounds.
type comparison struct {
	*versionsBench
	cleanups
	scenario  string
	rows      []workload
	chosen    []target
	pids      []int                          // pids lists the servers that last for the whole run.
	results   map[string]map[string][]sample // The keys are the row's name and the target's.
	profiling bool                           // The current round only takes profiles.
}

func (b *versionsBench) newComparison(scenario string, rows []workload) *comparison {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row workload) bool { return !b.only.MatchString(scenario + " " + row.name) })
	r := &comparison{versionsBench: b, scenario: scenario, rows: rows, results: map[string]map[string][]sample{}}
	for _, row := range rows {
		r.results[row.name] = map[string][]sample{}
	}
	return r
}

// measureAll starts the targets that the flags choose, measures them and prints the table.
func (r *comparison) measureAll(ctx context.Context, targets []target) (err error) {
	defer r.cleanups.run(&err)
	if err := r.startTargets(ctx, targets); err != nil {
		return err
	}
	defer r.report(os.Stdout) // Partial results are reported after an error.
	for round := range r.rounds {
		if err := r.round(ctx, round); err != nil {
			return err
		}
	}
	if r.profiles == "" {
		return nil
	}
	r.profiling = true
	return r.round(ctx, r.rounds)
}

func (r *comparison) startTargets(ctx context.Context, targets []target) error {
	targets = slices.DeleteFunc(targets, func(t target) bool {
		return !r.targets.MatchString(t.name) || t.takes != nil && !slices.ContainsFunc(r.rows, t.takes)
	})
	if len(targets) == 0 {
		return fmt.Errorf("%w: -targets %s matches no target of these rows", errSkipped, r.targets)
	}
	if err := r.checkSpace(targets); err != nil {
		return err
	}
	for _, t := range targets {
		r.tell("prepare %s", t.name)
		var err error
		switch t.measure, err = t.start(ctx); {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errSkipped):
			fmt.Printf("%s is %v\n", t.name, err)
		case err != nil:
			return fmt.Errorf("prepare %s: %w", t.name, err)
		default:
			r.chosen = append(r.chosen, t)
		}
	}
	unix.Sync()
	return r.awaitIdle(ctx, 10*time.Second)
}

func (r *comparison) checkSpace(targets []target) error {
	var needed int64
	for _, t := range targets {
		needed += t.space
	}
	var stat unix.Statfs_t
	if err := unix.Statfs(r.dir, &stat); err != nil {
		return fmt.Errorf("free space of %s: %w", r.dir, err)
	}
	if free := int64(stat.Bavail) * int64(stat.Bsize); free < needed {
		return fmt.Errorf("%d GiB are free and about %d are needed; choose fewer -targets or a smaller -size", free/gib, needed/gib+1)
	}
	return nil
}

// round measures every row on every target. Each round begins with another target.
func (r *comparison) round(ctx context.Context, round int) error {
	for _, row := range r.rows {
		for i := range r.chosen {
			t := r.chosen[(i+round)%len(r.chosen)]
			if t.takes != nil && !t.takes(row) || r.profiling && !t.atoll {
				continue
			}
			if err := r.awaitIdle(ctx, 2*time.Second); err != nil {
				return err
			}
			during := r.second
			if row.brief {
				during /= 2
			}
			s, err := t.measure(ctx, row, during)
			if err != nil {
				return fmt.Errorf("%s on %s: %w", row.name, t.name, err)
			}
			if r.profiling {
				r.tell("profile  %-24s %s", row.name, t.name)
				continue
			}
			r.tell("round %d  %-24s %-20s %7s %s", round+1, row.name, t.name, number(row.display(s.rate())), row.unit())
			r.results[row.name][t.name] = append(r.results[row.name][t.name], s)
		}
	}
	return nil
}

// keep starts a deployment for the whole comparison.
func (r *comparison) keep(ctx context.Context, l layout) (*deployment, error) {
	d, err := r.deploy(ctx, l)
	if err != nil {
		return nil, err
	}
	r.add(d.remove)
	r.pids = append(r.pids, d.pids()...)
	return d, nil
}

// onMedium takes a measurement of a medium whose primary is the first server throughout.
// In the round for profiles, it repeats the measurement for the length of a profile.
func (r *comparison) onMedium(ctx context.Context, d *deployment, medium, targetName string, row workload, during time.Duration, measure measureFunc) (s sample, err error) {
	if err := d.pin(ctx, medium); err != nil {
		return s, err
	}
	if !r.profiling {
		if s, err = measure(ctx, row, during); err != nil {
			return s, err
		}
		return s, d.checkPrimary(ctx, medium)
	}
	return s, d.profile(ctx, r.profiles, r.scenario+" "+row.name+" "+targetName, func() error {
		for end := time.Now().Add(profileTime); ; {
			_, err := measure(ctx, row, max(time.Until(end), time.Second))
			if err != nil || row.newSpace || time.Now().After(end) {
				return err
			}
		}
	})
}

// awaitIdle waits, up to a limit, until the servers together use under a tenth of a core,
// so that what one target has left to do does not slow the next.
func (r *comparison) awaitIdle(ctx context.Context, limit time.Duration) error {
	const interval = 30 * time.Millisecond
	for start := time.Now(); time.Since(start) < limit; {
		before := cpu(r.pids...)
		if err := retry.Sleep(ctx, interval); err != nil || cpu(r.pids...)-before < interval/10 {
			return err
		}
	}
	return nil
}
