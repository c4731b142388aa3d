package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// blockRow is one job of fio, and what three servers should reach with it.
type blockRow struct {
	name      string
	pattern   string // fio's --rw
	blockSize int64
	depth     int
	newSpace  bool // neither the volume nor the disk space under it was written before
	goals     []blockGoal
}

var blockRows = []blockRow{
	{name: "4K randwrite QD1", pattern: "randwrite", blockSize: page, depth: 1, goals: []blockGoal{
		rateGoal("floor", 0.75),
		{"CPU, of floor", "floor", goal{most: 2}, func(s, floor summary) float64 { return s.cpu / floor.cpu }},
		{"p99.9, of floor", "floor", goal{most: 3}, func(s, floor summary) float64 { return s.p999 / floor.p999 }},
	}},
	{name: "4K randwrite QD32", pattern: "randwrite", blockSize: page, depth: 32, goals: []blockGoal{rateGoal("floor", 0.75)}},
	{name: "4K randread QD1", pattern: "randread", blockSize: page, depth: 1, goals: []blockGoal{rateGoal("bare", 0.5)}},
	{name: "4K randread QD32", pattern: "randread", blockSize: page, depth: 32, goals: []blockGoal{rateGoal("bare", 0.6)}},
	{name: "1M seqwrite QD8", pattern: "write", blockSize: piece, depth: 8, goals: streamGoals},
	{name: "1M newwrite QD8", pattern: "write", blockSize: piece, depth: 8, newSpace: true, goals: streamGoals},
	{name: "1M seqread QD8", pattern: "read", blockSize: piece, depth: 8, goals: []blockGoal{rateGoal("bare", 0.95)}},
}

// streamGoals allow for three replicas on one disk.
var streamGoals = []blockGoal{
	{"rate, of a third of bare-flush", "bare-flush", goal{least: 0.85}, func(s, bare summary) float64 { return 3 * s.rate / bare.rate }},
	{"p99, ms", "", goal{most: 100}, func(s, _ summary) float64 { return s.p99 / 1e3 }},
}

func (r blockRow) writes() bool { return strings.HasSuffix(r.pattern, "write") }
func (r blockRow) random() bool { return strings.HasPrefix(r.pattern, "rand") }

// overwritesInOrder reports whether the row streams into space that was written before.
func (r blockRow) overwritesInOrder() bool { return r.pattern == "write" && !r.newSpace }

// volume names the volume that a row works on. Sequential jobs have their own, because
// random writes scatter a volume, and reading it in order is then no sequential read.
func (r blockRow) volume() string {
	if r.random() {
		return "random"
	}
	return "sequential"
}

// measureFunc measures a row once.
type measureFunc func(ctx context.Context, row blockRow, during time.Duration) (sample, error)

// blockTarget is a line of each row that it takes.
type blockTarget struct {
	name    string
	takes   func(blockRow) bool // nil: all
	space   int64               // on the disk, about
	start   func(context.Context) (measureFunc, error)
	measure measureFunc // what start returned
	atoll   bool
}

// blockRun is one table of rows and targets.
type blockRun struct {
	*versionsBench
	cleanups
	rows      []blockRow
	chosen    []blockTarget
	pids      []int                          // of all servers that stay for the whole run
	results   map[string]map[string][]sample // by row and target
	profiling bool                           // the round is not measured
}

// block measures volumes with fio, beside the floor, the bare disk, qemu-nbd and Ceph.
func (b *versionsBench) block(ctx context.Context) error {
	r := b.newBlockRun("block", blockRows)
	return r.measureAll(ctx, r.blockTargets())
}

func (b *versionsBench) newBlockRun(scenario string, rows []blockRow) *blockRun {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row blockRow) bool { return !b.only.MatchString(scenario + " " + row.name) })
	r := &blockRun{versionsBench: b, rows: rows, results: map[string]map[string][]sample{}}
	for _, row := range rows {
		r.results[row.name] = map[string][]sample{}
	}
	return r
}

// measureAll starts the targets that the flags choose, measures them and prints the table.
func (r *blockRun) measureAll(ctx context.Context, targets []blockTarget) (err error) {
	defer r.cleanups.run(&err)
	if err := r.startTargets(ctx, targets); err != nil {
		return err
	}
	defer r.report(os.Stdout) // also of what was measured before an error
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

func (r *blockRun) startTargets(ctx context.Context, targets []blockTarget) error {
	if err := installed("fio"); err != nil {
		return err
	}
	targets = slices.DeleteFunc(targets, func(t blockTarget) bool {
		return !r.targets.MatchString(t.name) || t.takes != nil && !slices.ContainsFunc(r.rows, t.takes)
	})
	if len(targets) == 0 {
		return fmt.Errorf("-targets %s matches no target of these rows; see -help", r.targets)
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

func (r *blockRun) checkSpace(targets []blockTarget) error {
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

// volumes lists the filled volumes that the rows need.
func (r *blockRun) volumes() (names []string) {
	for _, row := range r.rows {
		if !row.newSpace && !slices.Contains(names, row.volume()) {
			names = append(names, row.volume())
		}
	}
	return names
}

// round measures every row on every target. Each round begins with another target.
func (r *blockRun) round(ctx context.Context, round int) error {
	for _, row := range r.rows {
		for i := range r.chosen {
			t := r.chosen[(i+round)%len(r.chosen)]
			if t.takes != nil && !t.takes(row) || r.profiling && !t.atoll {
				continue
			}
			if err := r.awaitIdle(ctx, 2*time.Second); err != nil {
				return err
			}
			s, err := t.measure(ctx, row, r.second)
			if err != nil {
				return fmt.Errorf("%s on %s: %w", row.name, t.name, err)
			}
			if r.profiling {
				r.tell("profile  %-18s %s", row.name, t.name)
				continue
			}
			r.tell("round %d  %-18s %-16s %7s %s", round+1, row.name, t.name, number(row.display(s.rate())), row.unit())
			r.results[row.name][t.name] = append(r.results[row.name][t.name], s)
		}
	}
	return nil
}

// awaitIdle waits, up to a limit, until the servers together use under a tenth of a core,
// so that what one target has left to do does not slow the next.
func (r *blockRun) awaitIdle(ctx context.Context, limit time.Duration) error {
	const interval = 30 * time.Millisecond
	for start := time.Now(); time.Since(start) < limit; {
		before := cpu(r.pids...)
		if err := sleep(ctx, interval); err != nil || cpu(r.pids...)-before < interval/10 {
			return err
		}
	}
	return nil
}
