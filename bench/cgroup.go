package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/retry"
)

// cgroup is a cgroup below that of this process.
type cgroup struct {
	dir string
	v1  bool
}

// makeCgroup needs root, and with version 2 a parent that gives its children the controller.
func makeCgroup(controller string) (*cgroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	g, parent := &cgroup{}, ""
	for line := range strings.Lines(string(own)) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); { // The fields are number, controllers and path.
		case len(f) == 3 && slices.Contains(strings.Split(f[1], ","), controller):
			g.v1, parent = true, filepath.Join(controller, f[2])
		case len(f) == 3 && f[1] == "" && !g.v1:
			parent = f[2]
		}
	}
	if g.dir, err = os.MkdirTemp(filepath.Join("/sys/fs/cgroup", parent), "atoll-bench-"); err != nil {
		return nil, fmt.Errorf("%w: it needs a %s cgroup: %w", errSkipped, controller, err)
	}
	return g, nil
}

// onTenthOfCore holds a process to a tenth of a core while fn runs.
func onTenthOfCore(pid int, fn func()) (err error) {
	g, err := makeCgroup("cpu")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(g.dir)) }()
	quota := "cpu.max"
	if g.v1 {
		quota = "cpu.cfs_quota_us"
	}
	if err := g.write(quota, "10000"); err != nil { // A period has 100,000 µs.
		return fmt.Errorf("%w: it needs a cpu cgroup: %w", errSkipped, err)
	}
	if err := g.write("cgroup.procs", strconv.Itoa(pid)); err != nil {
		return err
	}
	fn()
	return (&cgroup{dir: filepath.Dir(g.dir)}).write("cgroup.procs", strconv.Itoa(pid))
}

// newCgroup makes a cgroup with a limit in bytes, and without swap.
func newCgroup(limit int64) (*cgroup, error) {
	g, err := makeCgroup("memory")
	if err != nil {
		return nil, err
	}
	memory, swap, noSwap := "memory.max", "memory.swap.max", "0"
	if g.v1 {
		memory, swap = "memory.limit_in_bytes", "memory.swappiness"
	}
	if err := g.write(memory, strconv.FormatInt(limit, 10)); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: it needs a memory cgroup: %w", errSkipped, err), os.Remove(g.dir))
	}
	_ = g.write(swap, noSwap) // A kernel without swap lacks the file.
	return g, nil
}

func (g *cgroup) write(name, value string) error {
	return os.WriteFile(filepath.Join(g.dir, name), []byte(value), 0)
}

// command is exec.Command for a process in the cgroup, which may be nil.
func (g *cgroup) command(bin string, args ...string) *exec.Cmd {
	if g == nil {
		return exec.Command(bin, args...)
	}
	return exec.Command("sh", append([]string{"-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(g.dir, "cgroup.procs"), bin}, args...)...)
}

// sum adds up the named lines of a file of counters.
func (g *cgroup) sum(file string, names ...string) (sum int64) {
	text, _ := os.ReadFile(filepath.Join(g.dir, file)) // An unreadable file counts nothing.
	for line := range strings.Lines(string(text)) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), " "); slices.Contains(names, name) {
			n, _ := strconv.ParseInt(value, 10, 64)
			sum += n
		}
	}
	return sum
}

// used returns the bytes that the kernel cannot reclaim from the processes. The cgroup's own peak would include cached files.
func (g *cgroup) used() int64 {
	if g.v1 {
		return g.sum("memory.stat", "rss", "shmem")
	}
	return g.sum("memory.stat", "anon", "shmem", "sock")
}

// kills returns how many processes the kernel has killed for memory.
func (g *cgroup) kills() int64 {
	if g.v1 {
		return g.sum("memory.oom_control", "oom_kill")
	}
	return g.sum("memory.events", "oom_kill")
}

// peak samples used until ctx ends.
func (g *cgroup) peak(ctx context.Context) (bytes int64) {
	for range retry.Every(ctx, 10*time.Millisecond) {
		bytes = max(bytes, g.used())
	}
	return bytes
}

// remove kills the processes that are left, and removes the cgroup.
func (g *cgroup) remove(ctx context.Context) error {
	return untilOK(context.WithoutCancel(ctx), 30*time.Second, func(context.Context) error {
		pids, _ := os.ReadFile(filepath.Join(g.dir, "cgroup.procs")) // Remove reports what is wrong.
		for text := range strings.FieldsSeq(string(pids)) {
			if pid, err := strconv.Atoi(text); err == nil && pid > 0 {
				_ = unix.Kill(pid, unix.SIGKILL) // The process may have ended.
			}
		}
		return os.Remove(g.dir)
	})
}
