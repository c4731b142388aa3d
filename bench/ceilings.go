package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
)

// manyProcs is the GOMAXPROCS of the servers of ceilings. It is that of a machine with eight cores.
const manyProcs = 16

// ceilingRows are loads that one goroutine or mutex could limit. Their clients count databases.
var ceilingRows = []workload{
	{name: "volume write", pattern: "write", blockSize: piece, depth: 32},
	{name: "volume read", pattern: "read", blockSize: piece, depth: 32},
	{name: "SET", pattern: "set", depth: 1, clients: 1},
	{name: "SET, 4 databases", pattern: "set", depth: 1, clients: 4},
	{name: "SET pipelined", pattern: "set", depth: 16, clients: 1},
	{name: "SET pipelined, 4 databases", pattern: "set", depth: 16, clients: 4},
}

// ceilings derives the rate at which the busiest goroutine or mutex of any server would fill one core.
// A small machine cannot show that rate, so the servers run as on a large one, and profiles give each part's cost.
func (b *versionsBench) ceilings(ctx context.Context) error {
	if err := installed("fio", "redis-benchmark"); err != nil {
		return err
	}
	r := b.newComparison("ceilings", ceilingRows)
	return r.deriveCeilings(ctx)
}

func (r *comparison) deriveCeilings(ctx context.Context) (err error) {
	defer r.cleanups.run(&err)
	var deployments []*deployment
	for _, v := range r.binaries() {
		l := v.layout(3, "--memory", "1G")
		l.redis, l.env = true, []string{fmt.Sprint("GOMAXPROCS=", manyProcs)}
		d, err := r.keep(ctx, l)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(r.rows, func(row workload) bool { return row.clients == 0 }) {
			if err := d.fillVolume(ctx, "volume", r.size, "writethrough"); err != nil {
				return err
			}
		}
		deployments = append(deployments, d)
	}
	// The source is found beside the binary's directory, as for bin/atoll.
	locks := &heldLocks{root: filepath.Dir(filepath.Dir(r.bin)), files: map[string]map[int][]string{}}
	if _, err := os.Stat(filepath.Join(locks.root, "go.mod")); err != nil {
		return fmt.Errorf("the binary must be bin/atoll in its source tree: %w", err)
	}
	for range r.rounds {
		for _, row := range r.rows {
			for i, v := range r.binaries() {
				if err := r.awaitIdle(ctx, 2*time.Second); err != nil {
					return err
				}
				if err := r.deriveCeiling(ctx, deployments[i], row, v, locks); err != nil {
					return fmt.Errorf("%s: %w", row.name, err)
				}
			}
		}
	}
	return nil
}

// deriveCeiling runs a row once, and adds its figures to the table.
func (r *comparison) deriveCeiling(ctx context.Context, d *deployment, row workload, v binary, locks *heldLocks) error {
	if v.suffix != "" { // Its source is not at hand, so its mutexes are left out.
		locks = nil
	}
	if err := r.prepareCeiling(ctx, d, row); err != nil {
		return err
	}
	traces, used := make([][]byte, len(d.servers)), make([]time.Duration, len(d.servers))
	var group errgroup.Group
	for i, s := range d.servers {
		used[i] = -cpu(s.process.Pid())
		group.Go(func() (err error) {
			traces[i], err = s.sampleSerialParts(ctx, r.second)
			return err
		})
	}
	operations, err := r.loadForCeiling(ctx, d, row)
	for i, s := range d.servers {
		used[i] += cpu(s.process.Pid())
	}
	if err = errors.Join(err, group.Wait()); err != nil {
		return err
	}
	var goroutine, lock float64 // These are microseconds for each operation.
	for i, events := range traces {
		parts, err := readSerialParts(events, locks)
		if err != nil {
			return err
		}
		each := micros(used[i]) / float64(operations)
		r.tell("%s%s, %s: %s µs each", row.name, v.suffix, serverName(i), number(each))
		goroutine, lock = max(goroutine, r.printBusiest("goroutine", parts.goroutines, each)), max(lock, r.printBusiest("mutex", parts.locks, each))
	}
	if goroutine == 0 {
		return errors.New("the profiles have no samples")
	}
	name, perSecond := row.name+v.suffix, 1e6/max(goroutine, lock)
	if row.clients == 0 {
		r.table.add(name+": derived ceiling", "Gbit/s", goal{least: 20}, perSecond*piece*8/1e9)
	} else {
		r.table.add(name+": derived ceiling", "k/s", goal{least: 100}, perSecond/1e3)
	}
	r.table.add(name+": busiest goroutine", "µs", goal{}, goroutine)
	r.table.add(name+": busiest mutex", "µs", goal{}, lock)
	return nil
}

// printBusiest prints the first parts, and returns the cost of the busiest.
func (r *comparison) printBusiest(kind string, parts []serialPart, each float64) float64 {
	for _, p := range parts[:min(len(parts), 3)] {
		r.tell("  %-9s %6s  %s", kind, number(p.share*each), p.name)
	}
	if len(parts) == 0 {
		return 0
	}
	return parts[0].share * each
}

// prepareCeiling makes the first server the primary of a row's media.
func (r *comparison) prepareCeiling(ctx context.Context, d *deployment, row workload) error {
	if row.clients == 0 {
		return d.pin(ctx, "volume")
	}
	for i := range row.clients {
		if _, err := redisCLI(ctx, d.primary().redisPort(), "-n", strconv.Itoa(i), "SET", "key", "value"); err != nil {
			return err
		}
		if err := d.pin(ctx, fmt.Sprint("db", i)); err != nil {
			return err
		}
	}
	return nil
}

// loadForCeiling works for the length of a profile, and returns the number of MiB or commands.
// Each database has 50 clients.
func (r *comparison) loadForCeiling(ctx context.Context, d *deployment, row workload) (int64, error) {
	if row.clients == 0 {
		s, err := nbdDisk(d.primary().uri("volume"), r.size).measure(ctx, row, r.second)
		return s.operations, err
	}
	port := d.primary().redisPort()
	before, err := redisCommands(ctx, port)
	if err != nil {
		return 0, err
	}
	running, cancel := context.WithTimeout(ctx, r.second)
	defer cancel()
	var group errgroup.Group
	for i := range row.clients {
		group.Go(func() error {
			cmd := exec.CommandContext(running, "redis-benchmark", "-p", strconv.Itoa(port), "--dbnum", strconv.Itoa(i), "-c", "50", "-d", "64",
				"-r", strconv.Itoa(r.keyCount()), "-P", strconv.Itoa(row.depth), "-n", "1000000000", "-t", row.pattern, "--csv")
			cmd.Stdout = io.Discard
			if err := cmd.Run(); running.Err() == nil {
				return fmt.Errorf("redis-benchmark ended early: %w", cmp.Or(err, io.EOF))
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return 0, err
	}
	after, err := redisCommands(ctx, port)
	return after - before, err
}

func redisCLI(ctx context.Context, port int, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return capture(exec.CommandContext(ctx, "redis-cli", append([]string{"-e", "-p", strconv.Itoa(port)}, args...)...))
}

// redisCommands returns how many commands a server has run.
func redisCommands(ctx context.Context, port int) (n int64, err error) {
	out, err := redisCLI(ctx, port, "INFO", "stats")
	if err != nil {
		return 0, err
	}
	_, rest, _ := bytes.Cut(out, []byte("total_commands_processed:"))
	if _, err := fmt.Sscan(string(rest), &n); err != nil {
		return 0, fmt.Errorf("the number of commands in INFO: %w", err)
	}
	return n, nil
}
