package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

var mountGoals = []rowGoal{rateGoal("one", 0.8)}

// mountRows do a fixed amount of work, and ignore -seconds, except for reading a tree again.
var mountRows = []workload{
	{name: "untar", pattern: "untar", goals: []rowGoal{rateGoal("cephfs", 0), mountGoals[0]}},
	{name: "read a tree again", pattern: "reread", goals: []rowGoal{rateGoal("three", 0), rateGoal("cephfs", 0)}},
	{name: "create and fsync", pattern: "create", depth: 8, goals: mountGoals},
	{name: "write a large file", pattern: "write", blockSize: piece, depth: 4, goals: mountGoals},
	{name: "read a large file", pattern: "read", blockSize: piece, depth: 4, goals: mountGoals},
	{name: "direct reads", pattern: "direct", blockSize: piece, depth: 1, goals: []rowGoal{rateGoal("three", 0)}},
}

// mount measures a file system that is mounted at its primary, at another server or by a client, beside CephFS.
func (b *versionsBench) mount(ctx context.Context) error {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Geteuid() != 0 {
		return fmt.Errorf("%w: it needs root and /dev/fuse", errSkipped)
	}
	if err := installed("fio", "tar", "grep", "go"); err != nil {
		return err
	}
	r := b.newComparison("mount", mountRows)
	archive := filepath.Join(r.dir, "sources.tar")
	if err := packSources(ctx, archive); err != nil {
		return err
	}
	var targets []target
	for _, v := range r.binaries() {
		three := v.layout(3, "--memory", r.serverMemory)
		targets = append(targets, r.mountTarget("three"+v.suffix, three, archive, atPrimary),
			r.mountTarget("one"+v.suffix, v.layout(1, "--memory", r.serverMemory), archive, atPrimary),
			remoteRowsOnly(r.mountTarget("gateway"+v.suffix, three, archive, atPrimary, atGateway)),
			remoteRowsOnly(r.mountTarget("sole"+v.suffix, three, archive, atGateway)),
			remoteRowsOnly(r.mountTarget("client"+v.suffix, three, archive, atClient)),
			remoteRowsOnly(r.mountTarget("exclusive"+v.suffix, three, archive, exclusive)))
	}
	return r.measureAll(ctx, append(targets, remoteRowsOnly(r.cephFSTarget(archive))))
}

// remoteRowsOnly limits a target to the rows that show the cost of round trips.
func remoteRowsOnly(t target) target {
	t.takes = func(row workload) bool {
		return row.pattern == "untar" || row.pattern == "reread" || row.pattern == "direct"
	}
	return t
}

// packSources makes an archive of the sources of Go's compiler.
func packSources(ctx context.Context, archive string) error {
	root, err := capture(exec.CommandContext(ctx, "go", "env", "GOROOT"))
	if err != nil {
		return err
	}
	sources := filepath.Join(strings.TrimSpace(string(root)), "src", "cmd", "compile")
	_, err = capture(exec.CommandContext(ctx, "tar", "-chf", archive, "-C", sources, "."))
	return err
}

// mountPoint is a mounted file system and the work on it.
type mountPoint struct {
	dir, archive string
	smallFiles   int
	largeSize    int64
	pids         []int
	hasLarge     bool
}

func (r *comparison) newMountPoint(dir, archive string, pids []int) *mountPoint {
	return &mountPoint{dir: dir, archive: archive, smallFiles: int(4000 / r.scale), largeSize: r.size, pids: pids}
}

// mountTarget measures the last of the mounts at the places.
func (r *comparison) mountTarget(name string, l layout, archive string, places ...mountPlace) target {
	return target{name: name, atoll: true, space: clusterSpace(3 * r.size), start: func(ctx context.Context) (measureFunc, error) {
		d, err := r.keep(ctx, l)
		if err != nil {
			return nil, err
		}
		m, err := r.mountNew(ctx, d, "files", archive, places...)
		return func(ctx context.Context, row workload, during time.Duration) (sample, error) {
			return r.onMedium(ctx, d, "files", name, row, during, m.measure)
		}, err
	}}
}

func (m *mountPoint) measure(ctx context.Context, row workload, during time.Duration) (s sample, err error) {
	if row.pattern == "reread" {
		return m.reread(ctx, during)
	}
	if row.blockSize == piece {
		return m.largeFile(ctx, row)
	}
	dir, err := os.MkdirTemp(m.dir, "")
	if err != nil {
		return s, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	before, start := cpu(m.pids...), time.Now()
	if row.pattern == "untar" {
		_, err = capture(exec.CommandContext(ctx, "tar", "-xf", m.archive, "-C", dir))
	} else {
		err = createSynced(ctx, dir, row.depth, max(m.smallFiles/row.depth, 1))
	}
	s.took, s.cpu = time.Since(start), cpu(m.pids...)-before
	if err != nil {
		return s, err
	}
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			s.operations++
		}
		return err
	})
	return s, errors.Join(err, os.RemoveAll(dir))
}

// largeFile writes a new file and flushes it, or reads it after fio has dropped the kernel's cache of it.
func (m *mountPoint) largeFile(ctx context.Context, row workload) (sample, error) {
	path := filepath.Join(m.dir, "large")
	file := fioDisk{args: []string{"--ioengine=libaio", "--filename=" + path, "--fallocate=none", "--end_fsync=1"}, size: m.largeSize, pids: m.pids}
	var err error
	switch {
	case row.pattern == "write":
		err = os.RemoveAll(path)
	case !m.hasLarge:
		err = file.fill(ctx)
	}
	if err != nil {
		return sample{}, err
	}
	m.hasLarge = true
	job := []string{"--rw=" + row.pattern}
	if row.pattern == "direct" {
		job = []string{"--rw=read", "--direct=1"}
	}
	s, err := file.run(ctx, file.fillTime(), append(job, "--bs=1m", fmt.Sprint("--iodepth=", row.depth))...)
	s.latencies = nil // The latencies measure only the page cache.
	return s, err
}

// createSynced has writers create files of 4 KiB, each in a directory of its own, and flush every file.
func createSynced(ctx context.Context, dir string, writers, each int) error {
	// Extra threads keep the other writers running while one blocks in a system call.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * writers))
	data := noise(page)
	defer data.Release()
	group, ctx := errgroup.WithContext(ctx)
	for range writers {
		group.Go(func() error {
			own, err := os.MkdirTemp(dir, "")
			for i := 0; i < each && err == nil; i++ {
				var f *os.File
				if f, err = os.Create(filepath.Join(own, fmt.Sprint(i))); err == nil {
					_, err = f.Write(data.Bytes())
					err = errors.Join(err, f.Sync(), f.Close(), ctx.Err())
				}
			}
			return err
		})
	}
	return group.Wait()
}
