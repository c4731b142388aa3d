package fuse

import (
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// fence keeps processes that lost their locks with a mount from changing anything on the
// mount that replaces it, until they have closed the files concerned. A lock often guards
// other files than its own: SQLite would write a journal of outdated pages, and the next
// reader would roll later commits back with it. A nil fence stops nobody.
type fence struct {
	up    atomic.Bool
	ready chan struct{} // ready is closed once stale is filled in.

	mu    sync.Mutex
	stale map[int][]descriptor // The key is a process ID.
}

// descriptor is a file that a process has open on a former mount.
type descriptor struct {
	path string // The path is under /proc.
	dev  uint64
}

// open reports whether the descriptor is still open. It asks no file system.
func (d descriptor) open() bool {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, d.path, unix.AT_STATX_DONT_SYNC, 0, &st)
	return err == nil && unix.Mkdev(st.Dev_major, st.Dev_minor) == d.dev
}

// fences has the latest *fence of each directory. The next one takes over its processes.
var fences sync.Map

func newFence() *fence {
	f := &fence{ready: make(chan struct{})}
	f.up.Store(true)
	return f
}

// around runs swap, which replaces the mount on dir, and then finds the processes to stop.
// Changes wait meanwhile.
func (f *fence) around(dir string, swap func() error) error {
	defer close(f.ready)
	old := find(dir)
	if old == nil {
		return swap()
	}
	if pin, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0); err == nil {
		// The descriptor keeps other mounts from reusing the device number.
		defer func() { _ = unix.Close(pin) }()
	}
	if err := swap(); err != nil {
		return err
	}
	f.stale = map[int][]descriptor{}
	if before, ok := fences.Swap(dir, f); ok {
		f.inherit(before.(*fence))
	}
	for _, name := range entries("/proc") {
		pid, err := strconv.Atoi(name)
		if err != nil || pid == os.Getpid() {
			continue
		}
		for _, fd := range entries("/proc/" + name + "/fd") {
			d := descriptor{"/proc/" + name + "/fd/" + fd, deviceNumber(old.minor)}
			if d.open() && mayBeLocked("/proc/"+name+"/fdinfo/"+fd) {
				f.stale[pid] = append(f.stale[pid], d)
			}
		}
	}
	return nil
}

// entries returns the names in a directory of /proc; none if its process has ended.
func entries(dir string) []string {
	d, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer d.Close()
	names, _ := d.Readdirnames(0)
	return names
}

// inherit takes over the processes that still have files open on earlier mounts.
func (f *fence) inherit(before *fence) {
	<-before.ready
	before.mu.Lock()
	defer before.mu.Unlock()
	for pid, files := range before.stale {
		for _, d := range files {
			if d.open() {
				f.stale[pid] = append(f.stale[pid], d)
			}
		}
	}
}

// mayBeLocked reads a descriptor's fdinfo. The kernel lists only the locks that it keeps
// itself, so a file that is open for reading and writing counts as locked too.
func mayBeLocked(fdinfo string) bool {
	text, _ := os.ReadFile(fdinfo)
	_, flags, _ := strings.Cut(string(text), "flags:")
	var mode int
	_, _ = fmt.Sscanf(flags, "%o", &mode)
	return mode&unix.O_ACCMODE == unix.O_RDWR || strings.Contains(flags, "\nlock:")
}

// stops reports whether a thread is barred from making changes.
func (f *fence) stops(thread uint32) bool {
	if f == nil || !f.up.Load() {
		return false
	}
	<-f.ready
	f.mu.Lock()
	defer f.mu.Unlock()
	for pid, files := range f.stale {
		i := slices.IndexFunc(files, descriptor.open)
		if i < 0 {
			delete(f.stale, pid)
			continue
		}
		f.stale[pid] = files[i:]
		if unix.Access(fmt.Sprintf("/proc/%d/task/%d", pid, thread), unix.F_OK) == nil {
			return true
		}
	}
	f.up.Store(len(f.stale) > 0)
	return false
}

// processes returns the IDs of the fenced processes.
func (f *fence) processes() []int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.stale))
}

// fencedFile is a descriptor of a stopped process, as a holder keeps it.
type fencedFile struct {
	PID  int    `json:"pid"`
	Path string `json:"path"`
	Dev  uint64 `json:"dev"`
}

func (f *fence) save() (list []fencedFile) {
	if f == nil {
		return nil
	}
	<-f.ready
	f.mu.Lock()
	defer f.mu.Unlock()
	for pid, files := range f.stale {
		for _, d := range files {
			if d.open() {
				list = append(list, fencedFile{pid, d.path, d.dev})
			}
		}
	}
	return list
}

// restoreFence returns the fence of a directory that another process has saved.
func restoreFence(dir string, list []fencedFile) *fence {
	f := newFence()
	f.stale = map[int][]descriptor{}
	for _, file := range list {
		f.stale[file.PID] = append(f.stale[file.PID], descriptor{file.Path, file.Dev})
	}
	close(f.ready)
	fences.Store(dir, f)
	return f
}

// changes are the requests that a fence stops: SETATTR, SYMLINK, MKNOD, MKDIR, UNLINK, RMDIR,
// RENAME, LINK, WRITE, CREATE, FALLOCATE, RENAME2 and COPY_FILE_RANGE.
var changes = [...]bool{4: true, 6: true, 8: true, 9: true, 10: true, 11: true, 12: true, 13: true, 16: true, 35: true, 43: true, 45: true, 47: true}

// stopsRequest is stops for a request of any kind.
func (f *fence) stopsRequest(p []byte) bool {
	op, thread := opcode(p), binary.NativeEndian.Uint32(p[32:])
	return int(op) < len(changes) && changes[op] && f.stops(thread)
}
