package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// workload is something to measure; those of one round go on where the last ended.
type workload struct {
	name   string
	unit   string
	before []string // workloads that need this one
	large  bool     // it is work within a large file, which fio can do to a volume as well
	// run returns how many operations, or megabytes, it did and how long they took.
	run func(ctx context.Context, t target, dir string) (n float64, took time.Duration, err error)
}

// sizes say how much there is to do.
type sizes struct {
	files int
	bytes int64
}

const (
	smallSize = 4096
	syncers   = 8
)

func workloads(z sizes) []workload {
	d := small(z.files)
	return []workload{
		{"create 4K files", "files/s", []string{"stat", "read 4K files", "rename", "unlink"}, false, d.create},
		{"stat, cold", "files/s", nil, false, d.each(true, func(p string) error { _, err := os.Lstat(p); return err })},
		{"list with attributes, cold", "files/s", nil, false, d.list},
		{"read 4K files, cold", "files/s", nil, false, d.each(true, func(p string) error { _, err := os.ReadFile(p); return err })},
		{"rename", "files/s", nil, false, d.each(false, func(p string) error { return errors.Join(os.Rename(p, p+".new"), os.Rename(p+".new", p)) })},
		{"unlink", "files/s", nil, false, d.each(false, os.Remove)},
		{"create and fsync, 8 at once", "files/s", nil, false, d.synced},
		{"untar a source tree", "files/s", []string{"git status", "remove"}, false, untar},
		{"git status", "files/s", nil, false, gitStatus},
		{"remove a source tree", "files/s", nil, false, removeTree},
		fio(z, "sequential write and fsync", []string{"sequential read", "random"}, "--rw=write", "--bs=1m", "--end_fsync=1", "--iodepth=4"),
		fio(z, "sequential read, cold", nil, "--rw=read", "--bs=1m", "--iodepth=4"),
		fio(z, "4K random read, depth 16", nil, "--rw=randread", "--bs=4k", "--direct=1", "--iodepth=16", "--runtime=2", "--time_based"),
		fio(z, "4K random write, depth 16", nil, "--rw=randwrite", "--bs=4k", "--direct=1", "--iodepth=16", "--runtime=2", "--time_based", "--end_fsync=1"),
	}
}

// result is what one run of a workload reached.
type result struct {
	rate float64 // operations or megabytes a second
	cpu  float64 // µs of processor time of each, of all processes that took part
}

// settle is how long a server may keep in memory what it was given; the time that its
// processors take for that belongs to the workload too.
const settle = 1200 * time.Millisecond

// timed runs a workload and takes its time, and that of the processors.
func timed(t target, run func() (float64, time.Duration, error)) (result, error) {
	before, err := processor(t.pid)
	if err != nil {
		return result{}, err
	}
	n, took, err := run()
	if err != nil {
		return result{}, err
	}
	if t.pid != 0 {
		<-time.After(settle)
	}
	after, err := processor(t.pid)
	return result{n / took.Seconds(), float64((after - before).Microseconds()) / n}, err
}

// processor returns the time on processors of this process, those it waited for, and
// whoever serves the target.
func processor(pid int) (time.Duration, error) {
	var all time.Duration
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var r syscall.Rusage
		if err := syscall.Getrusage(who, &r); err != nil {
			return 0, err
		}
		all += time.Duration(r.Utime.Nano() + r.Stime.Nano())
	}
	if pid == 0 {
		return all, nil
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	for _, v := range f[11:13] { // user and system time in hundredths of a second
		n, err := strconv.Atoi(v)
		if err != nil {
			return 0, err
		}
		all += time.Duration(n) * 10 * time.Millisecond
	}
	return all, nil
}

// dropCaches makes the kernel forget names, inodes and data.
func dropCaches() error {
	syscall.Sync()
	return os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0)
}

// small is a directory of that many small files.
type small int

func (s small) path(dir string, i int) string {
	return filepath.Join(dir, "small", fmt.Sprintf("file%05d", i))
}

func (s small) create(ctx context.Context, t target, dir string) (float64, time.Duration, error) {
	if err := os.Mkdir(filepath.Join(dir, "small"), 0o755); err != nil {
		return 0, 0, err
	}
	data := content()
	return s.each(false, func(p string) error { return os.WriteFile(p, data, 0o644) })(ctx, t, dir)
}

func content() []byte {
	data := make([]byte, smallSize)
	for i := range data {
		data[i] = byte(i * 7)
	}
	return data
}

// each returns a workload that runs fn for all small files.
func (s small) each(cold bool, fn func(path string) error) func(context.Context, target, string) (float64, time.Duration, error) {
	return func(_ context.Context, _ target, dir string) (float64, time.Duration, error) {
		if cold {
			if err := dropCaches(); err != nil {
				return 0, 0, err
			}
		}
		begun := time.Now()
		for i := range int(s) {
			if err := fn(s.path(dir, i)); err != nil {
				return 0, 0, err
			}
		}
		return float64(s), time.Since(begun), nil
	}
}

// list does what ls -l does.
func (s small) list(_ context.Context, _ target, dir string) (float64, time.Duration, error) {
	if err := dropCaches(); err != nil {
		return 0, 0, err
	}
	begun := time.Now()
	list, err := os.ReadDir(filepath.Join(dir, "small"))
	for _, e := range list {
		if _, ierr := e.Info(); ierr != nil {
			err = errors.Join(err, ierr)
		}
	}
	return float64(len(list)), time.Since(begun), err
}

// synced has several writers that make each file durable.
func (s small) synced(_ context.Context, _ target, dir string) (float64, time.Duration, error) {
	// As processes would, all go on when one waits in a system call.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * syncers))
	data := content()
	errs := make([]error, syncers)
	var wg sync.WaitGroup
	begun := time.Now()
	for w := range syncers {
		sub := filepath.Join(dir, fmt.Sprintf("synced%d", w))
		if err := os.Mkdir(sub, 0o755); err != nil {
			return 0, 0, err
		}
		wg.Go(func() {
			for i := range int(s) / syncers {
				f, err := os.Create(filepath.Join(sub, fmt.Sprint(i)))
				if err == nil {
					_, err = f.Write(data)
					err = errors.Join(err, f.Sync(), f.Close())
				}
				if err != nil {
					errs[w] = err
					return
				}
			}
		})
	}
	wg.Wait()
	return float64(int(s) / syncers * syncers), time.Since(begun), errors.Join(errs...)
}

func command(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// untar unpacks a repository of what Go's compiler is made of.
func untar(ctx context.Context, _ target, dir string) (float64, time.Duration, error) {
	const archive = "/dev/shm/atoll-bench.tar"
	if _, err := os.Stat(archive); err != nil {
		if err := pack(ctx, archive); err != nil {
			return 0, 0, err
		}
	}
	tree := filepath.Join(dir, "tree")
	if err := os.Mkdir(tree, 0o755); err != nil {
		return 0, 0, err
	}
	begun := time.Now()
	if _, err := command(ctx, "tar", "-xf", archive, "-C", tree); err != nil {
		return 0, 0, err
	}
	took := time.Since(begun)
	n, err := count(tree)
	return n, took, err
}

// pack makes the archive.
func pack(ctx context.Context, archive string) error {
	root, err := command(ctx, "go", "env", "GOROOT")
	if err != nil {
		return err
	}
	tmp, err := os.MkdirTemp("/dev/shm", "atoll-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	for _, c := range [][]string{
		{"cp", "-r", filepath.Join(root, "src", "cmd", "compile"), tmp},
		{"git", "-C", tmp, "init", "-q"},
		{"git", "-C", tmp, "add", "."},
		{"git", "-C", tmp, "-c", "user.name=bench", "-c", "user.email=bench@localhost", "commit", "-qm", "all"},
		{"tar", "-cf", archive + ".new", "-C", tmp, "."},
	} {
		if _, err := command(ctx, c[0], c[1:]...); err != nil {
			return err
		}
	}
	return os.Rename(archive+".new", archive)
}

func count(tree string) (n float64, err error) {
	return n, filepath.WalkDir(tree, func(string, fs.DirEntry, error) error { n++; return nil })
}

// gitStatus compares the tree with git's index, at first with what all its inodes are
// as unpacked, and then as it notes them.
func gitStatus(ctx context.Context, _ target, dir string) (float64, time.Duration, error) {
	tree := filepath.Join(dir, "tree")
	git := []string{"-c", "safe.directory=*", "-C", tree, "status", "--porcelain"}
	if _, err := command(ctx, "git", git...); err != nil { // reads all files once
		return 0, 0, err
	}
	n, err := count(tree)
	if err == nil {
		err = dropCaches()
	}
	if err != nil {
		return 0, 0, err
	}
	begun := time.Now()
	out, err := command(ctx, "git", git...)
	if err == nil && out != "" {
		err = fmt.Errorf("git sees changes: %s", out)
	}
	return n, time.Since(begun), err
}

func removeTree(_ context.Context, _ target, dir string) (float64, time.Duration, error) {
	n, err := count(filepath.Join(dir, "tree"))
	if err != nil {
		return 0, 0, err
	}
	begun := time.Now()
	err = os.RemoveAll(filepath.Join(dir, "tree"))
	return n, time.Since(begun), err
}

// fio returns a workload on one file or volume, counted in operations or megabytes.
func fio(z sizes, name string, before []string, args ...string) workload {
	w := workload{name: name, unit: "MB/s", before: before, large: true}
	if strings.Contains(name, "random") {
		w.unit = "IOPS"
	}
	w.run = func(ctx context.Context, t target, dir string) (float64, time.Duration, error) {
		if err := dropCaches(); err != nil {
			return 0, 0, err
		}
		all := append([]string{"--name=x", fmt.Sprintf("--size=%d", z.bytes), "--output-format=json"}, args...)
		if t.volume != "" {
			all = append(all, "--ioengine=nbd", "--uri="+t.volume)
		} else {
			all = append(all, "--ioengine=libaio", "--filename="+filepath.Join(dir, "big"))
		}
		begun := time.Now()
		out, err := exec.CommandContext(ctx, "fio", all...).Output()
		if err != nil {
			return 0, 0, fmt.Errorf("fio: %w: %s", err, out)
		}
		type direction struct {
			Bytes   int64 `json:"io_bytes"`
			IOs     int64 `json:"total_ios"`
			Runtime int64 // ms
		}
		var r struct {
			Jobs []struct{ Read, Write direction }
		}
		if i := strings.IndexByte(string(out), '{'); i > 0 { // what it says before
			out = out[i:]
		}
		if err := json.Unmarshal(out, &r); err != nil || len(r.Jobs) == 0 {
			return 0, 0, fmt.Errorf("what fio says after %v makes no sense: %w", time.Since(begun), err)
		}
		d := r.Jobs[0].Read
		if d.IOs == 0 {
			d = r.Jobs[0].Write
		}
		n := float64(d.IOs)
		if w.unit == "MB/s" {
			n = float64(d.Bytes) / 1e6
		}
		return n, time.Duration(max(d.Runtime, 1)) * time.Millisecond, nil
	}
	return w
}
