package main

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

const (
	segmentSize   = 64 << 20
	defaultSpares = 3 // prewritten segment files of a node
	beforeSuffix  = "-before"
)

// blockTargets lists the targets of the block table, in its order.
func (r *blockRun) blockTargets() []blockTarget {
	var all []blockTarget
	for _, v := range r.binaries() {
		three := r.atollSetup(v.bin, 3, "writethrough")
		all = append(all, three.target("three"+v.suffix, 0), three.target("gateway"+v.suffix, 1),
			r.atollSetup(v.bin, 1, "writethrough").target("one"+v.suffix, 0))
		if r.targets.String() != "" && r.targets.MatchString("writeback") { // its writes are not durable
			all = append(all, r.atollSetup(v.bin, 1, "writeback").target("writeback"+v.suffix, 0))
		}
	}
	filled := func(row blockRow) bool { return !row.newSpace }
	return append(all,
		blockTarget{name: "floor", start: r.startFloor, space: 3 * floorFileSize,
			takes: func(row blockRow) bool { return row.pattern == "randwrite" }},
		blockTarget{name: "bare", start: r.startBare("--sync=dsync"), space: r.size, takes: filled},
		// One flush for a whole stream is the most that the disk can make durable.
		blockTarget{name: "bare-flush", start: r.startBare("--end_fsync=1"),
			takes: func(row blockRow) bool { return row.pattern == "write" }},
		blockTarget{name: "bare-new", start: r.startBareNew, space: r.size,
			takes: func(row blockRow) bool { return row.newSpace }},
		blockTarget{name: "qemu-nbd", start: r.startQemu, takes: filled},
		blockTarget{name: "ceph", start: r.startCeph, space: 3 * cephDiskSize(r.size*int64(len(r.volumes()))), takes: filled})
}

// binary is a build of Atoll, and the end of its targets' names.
type binary struct{ bin, suffix string }

func (b *versionsBench) binaries() []binary {
	if b.before == "" {
		return []binary{{b.bin, ""}}
	}
	return []binary{{b.bin, ""}, {b.before, beforeSuffix}}
}

// filledFile returns the path of the file that the bare disk and qemu-nbd share.
func (r *blockRun) filledFile(ctx context.Context) (string, error) {
	path := filepath.Join(r.dir, "bare")
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	r.add(func() error { return os.RemoveAll(path) })
	return path, bareFile(path, r.size, "--end_fsync=1").fill(ctx)
}

func (r *blockRun) startBare(durability string) func(context.Context) (measureFunc, error) {
	return func(ctx context.Context) (measureFunc, error) {
		path, err := r.filledFile(ctx)
		return bareFile(path, r.size, durability).measure, err
	}
}

// startBareNew writes a new file each time, allocated in advance and flushed at the end.
func (r *blockRun) startBareNew(context.Context) (measureFunc, error) {
	return bareFile(filepath.Join(r.dir, "bare-new"), r.size, "--end_fsync=1", "--unlink=1").measure, nil
}

func (r *blockRun) startQemu(ctx context.Context) (measureFunc, error) {
	if err := installed("qemu-nbd"); err != nil {
		return nil, err
	}
	path, err := r.filledFile(ctx)
	if err != nil {
		return nil, err
	}
	socket := filepath.Join(r.dir, "qemu.sock")
	cmd := exec.Command("qemu-nbd", "--cache=directsync", "--aio=native", "--format=raw", "--persistent", "--socket="+socket, path)
	pid, err := r.daemon(cmd)
	if err != nil {
		return nil, err
	}
	err = retry(ctx, time.Minute, func(context.Context) error {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return nbdDisk("nbd+unix:///?socket="+socket, r.size, pid).measure, err
}

// atollSetup is a deployment with filled volumes, which several targets can share.
type atollSetup struct {
	run     *blockRun
	deploy  func(context.Context) (*deployment, error)
	cache   string
	filled  *deployment
	counted bool // its space is in a target's
}

func (r *blockRun) atollSetup(bin string, servers int, cache string) *atollSetup {
	return &atollSetup{run: r, cache: cache, deploy: func(ctx context.Context) (*deployment, error) {
		return r.deploy(ctx, bin, servers, "--memory", r.serverMemory)
	}}
}

// target returns the target whose client is at a server; the first is the primary.
func (a *atollSetup) target(name string, server int) blockTarget {
	t := blockTarget{name: name, atoll: true}
	if !a.counted && a.run.targets.MatchString(name) {
		a.counted, t.space = true, 3*(int64(len(a.run.volumes())+1)*a.run.size+(defaultSpares+2)*segmentSize)
	}
	measure := func(ctx context.Context, row blockRow, during time.Duration) (sample, error) {
		if !row.newSpace {
			return a.measure(ctx, a.filled, name, server, row, during)
		}
		// Only a new cluster has no files of old segments to reuse.
		d, err := a.deploy(ctx)
		if err != nil {
			return sample{}, err
		}
		var s sample
		err = errors.Join(d.createVolume(ctx, row.volume(), a.run.size, a.cache), d.awaitSpares(ctx, defaultSpares, time.Minute))
		if err == nil {
			s, err = a.measure(ctx, d, name, server, row, during)
		}
		return s, errors.Join(err, d.remove())
	}
	t.start = func(ctx context.Context) (measureFunc, error) { return measure, a.fill(ctx) }
	return t
}

// fill starts the deployment, if a row needs it and it does not run yet.
func (a *atollSetup) fill(ctx context.Context) (err error) {
	r := a.run
	if a.filled != nil || len(r.volumes()) == 0 {
		return nil
	}
	if a.filled, err = a.deploy(ctx); err != nil {
		return err
	}
	r.add(a.filled.remove)
	r.pids = append(r.pids, a.filled.pids()...)
	for _, name := range slices.Backward(r.volumes()) {
		if err := a.filled.createVolume(ctx, name, r.size, a.cache); err != nil {
			return err
		}
		if err := nbdDisk(a.filled.primary().uri(name), r.size).fill(ctx); err != nil {
			return err
		}
	}
	if !slices.ContainsFunc(r.rows, blockRow.overwritesInOrder) {
		return nil
	}
	// The bare file is overwritten in place. A log's equivalent is to reuse the files
	// of freed segments, so there must be some.
	return nbdDisk(a.filled.primary().uri("sequential"), r.size).fill(ctx)
}

func (a *atollSetup) measure(ctx context.Context, d *deployment, target string, server int, row blockRow, during time.Duration) (s sample, err error) {
	if err := d.pin(ctx, row.volume()); err != nil {
		return s, err
	}
	volume := nbdDisk(d.servers[server].uri(row.volume()), a.run.size, d.pids()...)
	if a.run.profiling {
		return s, d.profile(ctx, a.run.profiles, row.name+" "+target, func() error {
			_, err := volume.measure(ctx, row, profileTime)
			return err
		})
	}
	if s, err = volume.measure(ctx, row, during); err != nil {
		return s, err
	}
	return s, d.checkPrimary(ctx, row.volume())
}
