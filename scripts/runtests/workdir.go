package main

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

const (
	// The tests write a few GiB, and storage nodes refuse new data on a file system that is nearly full.
	minFreeBytes, maxUsedPercent = 10 << 30, 88
	// maxParentLength keeps the paths of sockets within their limit.
	maxParentLength = 22
	memoryParent    = "/dev/shm"
)

// diskTests match the files whose tests are about disks, flushes or power cuts. They do not get tmpfs.
var diskTests = []string{
	"internal/base/host/*", "internal/base/host/hosttest/*", "internal/storage/node/*", "internal/storage/segment/*",
	"internal/cluster/disks/*", "e2e/guest/*", "e2e/*disk_test.go", "e2e/powercut_test.go", "e2e/crash_test.go",
}

// workDirs are the temporary directories of a run. Both have the same name, so a test can recognize the other's mounts.
type workDirs struct {
	disk string
	// memory is on tmpfs, where flushes cost nothing. It equals disk if there is no suitable one.
	memory string
}

// makeWorkDirs uses only the disk if diskOnly is set. Slow flushes then uncover races that tmpfs hides.
func makeWorkDirs(diskOnly bool) (w workDirs, err error) {
	parents := []string{os.TempDir(), "/tmp", "/var/tmp", memoryParent}
	w.disk, err = os.MkdirTemp(parents[max(0, slices.IndexFunc(parents, suitable))], "at")
	if err != nil {
		return w, err
	}
	w.memory = w.disk
	if !diskOnly && suitable(memoryParent) && availableMemory() > minFreeBytes {
		w.memory = filepath.Join(memoryParent, filepath.Base(w.disk))
	}
	for _, dir := range []string{w.disk, w.memory} {
		// Some tests run programs as another user.
		err = errors.Join(err, os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o777|os.ModeSticky))
	}
	return w, err
}

func suitable(parent string) bool {
	var st unix.Statfs_t
	if len(parent) > maxParentLength || unix.Access(parent, unix.W_OK) != nil || unix.Statfs(parent, &st) != nil {
		return false
	}
	used := st.Blocks - st.Bfree
	return st.Flags&unix.ST_NOEXEC == 0 && st.Bavail*uint64(st.Bsize) > minFreeBytes && used*100 < (used+st.Bavail)*maxUsedPercent
}

// availableMemory returns 0 if the kernel does not say. It respects the limit of a container.
func availableMemory() (bytes uint64) {
	text, _ := os.ReadFile("/proc/meminfo")
	_, rest, _ := strings.Cut(string(text), "MemAvailable:")
	_, _ = fmt.Sscan(rest, &bytes)
	bytes <<= 10
	for _, file := range []string{"/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"} {
		limit := bytes
		text, _ = os.ReadFile(file)
		_, _ = fmt.Sscan(string(text), &limit)
		bytes = min(bytes, limit)
	}
	return bytes
}

// of returns a job's TMPDIR.
func (w workDirs) of(j testplan.Job) string {
	if !suitable(filepath.Dir(w.memory)) { // Other jobs have filled it.
		return w.disk
	}
	for _, pattern := range diskTests {
		for _, t := range j.Tests {
			if matched, _ := path.Match(pattern, t.File); matched {
				return w.disk
			}
		}
	}
	return w.memory
}

// remove first detaches what killed tests have left mounted, since a walk into such a mount can hang.
func (w workDirs) remove() error {
	w.unmount()
	if left := w.mounts(); len(left) > 0 {
		return fmt.Errorf("%s is still mounted, so %s and %s are left", left[0], w.disk, w.memory)
	}
	return errors.Join(os.RemoveAll(w.disk), os.RemoveAll(w.memory))
}
