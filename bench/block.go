package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/crypt"
)

var blockRows = []workload{
	{name: "4K randwrite QD1", pattern: "randwrite", blockSize: page, depth: 1, goals: []rowGoal{
		rateGoal("floor", 0.75),
		{"CPU, of floor", "floor", goal{most: 2}, func(s, floor summary) float64 { return s.cpu / floor.cpu }},
		{"p99.9, of floor", "floor", goal{most: 3}, func(s, floor summary) float64 { return s.p999 / floor.p999 }},
	}},
	{name: "4K randwrite QD32", pattern: "randwrite", blockSize: page, depth: 32, goals: []rowGoal{rateGoal("floor", 0.75)}},
	{name: "4K randread QD1", pattern: "randread", blockSize: page, depth: 1, brief: true, goals: []rowGoal{rateGoal("bare", 0.5)}},
	{name: "4K randread QD32", pattern: "randread", blockSize: page, depth: 32, brief: true, goals: []rowGoal{rateGoal("bare", 0.6)}},
	{name: "1M seqwrite QD8", pattern: "write", blockSize: piece, depth: 8, goals: streamGoals},
	{name: "1M newwrite QD8", pattern: "write", blockSize: piece, depth: 8, newSpace: true, goals: streamGoals},
	{name: "1M seqread QD8", pattern: "read", blockSize: piece, depth: 8, goals: []rowGoal{rateGoal("bare", 0.95)}, gatewayGoal: 0.85},
}

// streamGoals allow for three replicas on one disk.
var streamGoals = []rowGoal{
	{"rate, of a third of bare-flush", "bare-flush", goal{least: 0.85}, func(s, bare summary) float64 { return 3 * s.rate / bare.rate }},
	{"p99, ms", "", goal{most: 100}, func(s, _ summary) float64 { return s.p99 / 1e3 }},
}

// block measures volumes with fio, and compares them with floor/floor.c, the bare disk, qemu-nbd and Ceph.
func (b *versionsBench) block(ctx context.Context) error {
	if err := installed("fio"); err != nil {
		return err
	}
	r := b.newComparison("block", blockRows)
	return r.measureAll(ctx, r.blockTargets())
}

func (r workload) random() bool { return strings.HasPrefix(r.pattern, "rand") }

// overwritesInOrder reports whether the row streams into space that was written before.
func (r workload) overwritesInOrder() bool { return r.pattern == "write" && !r.newSpace }

// volume names the volume that a row works on. Sequential jobs have their own, because
// random writes scatter a volume, and reading it in order is then no sequential read.
func (r workload) volume() string {
	if r.random() {
		return "random"
	}
	return "sequential"
}

// volumes lists the filled volumes that the rows need.
func (r *comparison) volumes() (names []string) {
	for _, row := range r.rows {
		if !row.newSpace && !slices.Contains(names, row.volume()) {
			names = append(names, row.volume())
		}
	}
	return names
}

// blockTargets lists the targets of the block table, in its order.
func (r *comparison) blockTargets() []target {
	var all []target
	filled := func(row workload) bool { return !row.newSpace }
	for _, v := range r.binaries() {
		three, one := r.volumeSetup(v.layout(3), "writethrough"), r.volumeSetup(v.layout(1), "writethrough")
		gateway := three.target("gateway"+v.suffix, 1)
		gateway.takes = filled
		all = append(all, three.target("three"+v.suffix, 0), gateway, one.target("one"+v.suffix, 0))
		key, _ := crypt.GenerateKey()
		all = append(all, r.volumeSetup(v.layout(3, "--key-command", "echo "+key), "writethrough").target("encrypted"+v.suffix, 0))
		if r.targets.String() != "" && r.targets.MatchString("writeback") { // These writes are not durable.
			all = append(all, r.volumeSetup(v.layout(1), "volatile").target("writeback"+v.suffix, 0))
		}
	}
	return append(all,
		target{name: "floor", start: r.startFloor, space: 3 * floorFileSize,
			takes: func(row workload) bool { return row.pattern == "randwrite" }},
		target{name: "bare", start: r.startBare("--sync=dsync"), space: r.size, takes: filled},
		// One flush for a whole stream is the most that the disk can make durable.
		target{name: "bare-flush", start: r.startBare("--end_fsync=1"),
			takes: func(row workload) bool { return row.pattern == "write" }},
		target{name: "bare-new", start: r.startBareNew, space: r.size,
			takes: func(row workload) bool { return row.newSpace }},
		target{name: "qemu-nbd", start: r.startQemu, takes: filled},
		target{name: "nbd-null", start: r.startNull,
			takes: func(row workload) bool { return row.pattern == "randread" }},
		target{name: "ceph", start: r.startCeph, space: 3 * cephDiskSize(r.size*int64(len(r.volumes()))), takes: filled})
}

// filledFile returns the path of the file that the bare disk and qemu-nbd share.
func (r *comparison) filledFile(ctx context.Context) (string, error) {
	path := filepath.Join(r.dir, "bare")
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	r.add(func() error { return os.RemoveAll(path) })
	return path, bareFile(path, r.size, "--end_fsync=1").fill(ctx)
}

func (r *comparison) startBare(durability string) func(context.Context) (measureFunc, error) {
	return func(ctx context.Context) (measureFunc, error) {
		path, err := r.filledFile(ctx)
		return bareFile(path, r.size, durability).measure, err
	}
}

// startBareNew writes a new file each time, allocated in advance and flushed at the end.
func (r *comparison) startBareNew(context.Context) (measureFunc, error) {
	return bareFile(filepath.Join(r.dir, "bare-new"), r.size, "--end_fsync=1", "--unlink=1").measure, nil
}

func (r *comparison) startQemu(ctx context.Context) (measureFunc, error) {
	if err := installed("qemu-nbd"); err != nil {
		return nil, err
	}
	path, err := r.filledFile(ctx)
	if err != nil {
		return nil, err
	}
	socket := filepath.Join(r.dir, "qemu.sock")
	return r.startNBDServer(ctx, socket,
		exec.Command("qemu-nbd", "--cache=directsync", "--aio=native", "--format=raw", "--persistent", "--socket="+socket, path))
}

// startNull answers reads without a disk, which shows what fio and the socket cost by themselves.
func (r *comparison) startNull(ctx context.Context) (measureFunc, error) {
	if err := installed("nbdkit"); err != nil {
		return nil, err
	}
	socket := filepath.Join(r.dir, "null.sock")
	return r.startNBDServer(ctx, socket, exec.Command("nbdkit", "--foreground", "--unix", socket, "null", fmt.Sprint(r.size)))
}

// startNBDServer runs cmd and waits until it listens on socket.
func (r *comparison) startNBDServer(ctx context.Context, socket string, cmd *exec.Cmd) (measureFunc, error) {
	pid, err := r.daemon(cmd)
	if err != nil {
		return nil, err
	}
	err = untilOK(ctx, time.Minute, func(context.Context) error {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return nbdDisk("nbd+unix:///?socket="+socket, r.size, pid).measure, err
}
