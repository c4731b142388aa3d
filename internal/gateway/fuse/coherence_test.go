package fuse

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// everywhere mounts a new file system twice on its owner's machine and on two others.
func everywhere(t *testing.T) []string {
	t.Helper()
	f, first := mounted(t)
	second, err := New(f, t.TempDir(), Options{Name: "second"})
	no(t, err)
	t.Cleanup(func() { no(t, second.Abort()) })
	return []string{first.Dir(), far(t, f).Dir(), second.Dir(), far(t, f).Dir()}
}

// counter is a number that only grows, kept in some property of a directory or its file x.
type counter struct {
	name string
	set  func(dir string, n int) error
	// get reads it; it is known to be least or more.
	get func(dir string, least int) (int, error)
}

func withFile(path string, flags int, fn func(fd int) error) error {
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return fmt.Errorf("open %s: %w", path, err)
	}
	return errors.Join(fn(fd), unix.Close(fd))
}

func putByte(path string, n int) error {
	return withFile(path, unix.O_WRONLY|unix.O_CREAT, func(fd int) error {
		_, err := unix.Pwrite(fd, []byte{byte(n)}, 0)
		return err
	})
}

func firstByte(dir string, _ int) (int, error) {
	var p [1]byte
	err := withFile(dir+"/x", unix.O_RDONLY, func(fd int) error { _, err := unix.Pread(fd, p[:], 0); return err })
	return int(p[0]), err
}

func ofStat(field func(*unix.Stat_t) int) func(string, int) (int, error) {
	return func(dir string, _ int) (int, error) {
		var st unix.Stat_t
		err := unix.Stat(dir+"/x", &st)
		return field(&st), err
	}
}

func numbered(dir string, n int) string { return dir + "/" + strconv.Itoa(n) }

const aclName = "system.posix_acl_access"

// aclFor returns an ACL that names a user, whose number is its 16th byte.
func aclFor(user int) []byte {
	p := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][2]int{{1, -1}, {2, user}, {4, -1}, {0x10, -1}, {0x20, -1}} {
		p = binary.LittleEndian.AppendUint32(append(p, byte(e[0]), 0, 6, 0), uint32(e[1]))
	}
	return p
}

var counters = []counter{
	{"data", func(d string, n int) error { return putByte(d+"/x", n) }, firstByte},
	{"replaced", func(d string, n int) error {
		return errors.Join(putByte(d+"/new", n), unix.Rename(d+"/new", d+"/x"))
	}, firstByte},
	{"size", func(d string, n int) error { return unix.Truncate(d+"/x", int64(n)) },
		ofStat(func(st *unix.Stat_t) int { return int(st.Size) })},
	{"owner", func(d string, n int) error { return unix.Chown(d+"/x", n, 0) },
		ofStat(func(st *unix.Stat_t) int { return int(st.Uid) })},
	{"links", func(d string, n int) error { return unix.Link(d+"/x", numbered(d, n)) },
		ofStat(func(st *unix.Stat_t) int { return int(st.Nlink) - 2 })},
	{"names", func(d string, n int) error { return unix.Mkdir(numbered(d, n), 0o755) },
		func(d string, n int) (int, error) {
			for ; ; n++ { // so the kernel is told that the next is not there, while it is made
				if err := unix.Access(numbered(d, n), unix.F_OK); errors.Is(err, unix.ENOENT) {
					return n - 1, nil
				} else if err != nil {
					return 0, err
				}
			}
		}},
	{"new files", func(d string, n int) error { return putByte(numbered(d, n), n) },
		func(d string, n int) (int, error) {
			_ = unix.Access(numbered(d, n+1), unix.F_OK) // may find it still empty
			var st unix.Stat_t
			err := unix.Stat(numbered(d, n), &st)
			return n - 1 + int(st.Size), err
		}},
	{"listing", func(d string, n int) error { return unix.Symlink("x", numbered(d, n)) },
		func(d string, _ int) (int, error) {
			list, err := os.ReadDir(d)
			return len(list) - 2, err
		}},
	{"acl", func(d string, n int) error { return unix.Setxattr(d+"/x", aclName, aclFor(n), 0) },
		func(d string, _ int) (int, error) {
			var p [64]byte
			_, err := unix.Getxattr(d+"/x", aclName, p[:])
			return int(p[16]), err
		}},
}

// What a call has changed on one mount every later call sees on all others, also while these
// ask for it without pause.
func TestCoherence(t *testing.T) {
	tiertest.Standard(t)
	mounts := everywhere(t)
	for _, c := range counters {
		t.Run(c.name, func(t *testing.T) {
			var dirs []string
			for _, m := range mounts {
				dirs = append(dirs, m+"/"+c.name)
			}
			no(t, errors.Join(os.Mkdir(dirs[0], 0o755), putByte(dirs[0]+"/x", 0), c.set(dirs[0], 0)))
			for writer := range dirs {
				c.check(t, dirs, writer)
			}
		})
	}
}

// check has one mount count on while the others read.
func (c counter) check(t *testing.T, dirs []string, writer int) {
	const steps = 25
	var done atomic.Int64
	done.Store(int64(writer * steps))
	last := (writer + 1) * steps
	var readers sync.WaitGroup
	defer readers.Wait()
	for i, dir := range dirs {
		readers.Go(func() {
			for least := 0; i != writer && least < last && !t.Failed(); {
				least = int(done.Load())
				if got, err := c.get(dir, least); err != nil || got < least {
					t.Errorf("mount %d reads %d (%v) after mount %d has written %d", i, got, err, writer, least)
				}
			}
		})
	}
	for n := writer*steps + 1; n <= last; n++ {
		no(t, c.set(dirs[writer], n))
		done.Store(int64(n))
	}
}

// onEach runs fn so many times on all mounts at once.
func onEach(t *testing.T, dirs []string, times int, fn func(dir string, mount, n int) error) {
	t.Helper()
	errs := make([]error, len(dirs))
	var wg sync.WaitGroup
	for i, dir := range dirs {
		wg.Go(func() {
			for n := 0; n < times && errs[i] == nil; n++ {
				errs[i] = fn(dir, i, n)
			}
		})
	}
	wg.Wait()
	no(t, errors.Join(errs...))
}

// Who has the lock of a file reads what the one before has written, as databases need it.
func TestCountUnderLock(t *testing.T) {
	tiertest.Standard(t)
	const times = 60
	dirs := everywhere(t)
	onEach(t, dirs, times, func(dir string, _, _ int) error {
		return withFile(dir+"/x", unix.O_RDWR|unix.O_CREAT, func(fd int) error {
			err := error(unix.EINTR)
			for errors.Is(err, unix.EINTR) {
				err = unix.Flock(fd, unix.LOCK_EX)
			}
			var p [1]byte
			_, rerr := unix.Pread(fd, p[:], 0)
			p[0]++
			_, werr := unix.Pwrite(fd, p[:], 0)
			return errors.Join(err, rerr, werr)
		})
	})
	if got, err := firstByte(dirs[0], 0); err != nil || got != times*len(dirs) {
		t.Errorf("counted to %d (%v), want %d", got, err, times*len(dirs))
	}
}

// Machines that append to one file lose nothing of one another.
func TestAppendEverywhere(t *testing.T) {
	const times, length = 200, 99
	dirs := everywhere(t)
	var fds []int
	for _, dir := range dirs {
		fd, err := unix.Open(dir+"/log", unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND|unix.O_CLOEXEC, 0o644)
		no(t, err)
		defer unix.Close(fd)
		fds = append(fds, fd)
	}
	onEach(t, dirs, times, func(_ string, mount, _ int) error {
		_, err := unix.Write(fds[mount], []byte(strings.Repeat(strconv.Itoa(mount), length)))
		return err
	})
	for reader, dir := range dirs {
		text, err := os.ReadFile(dir + "/log")
		no(t, err)
		for mount := range dirs {
			if got := bytes.Count(text, []byte(strconv.Itoa(mount))); got != times*length {
				t.Errorf("mount %d reads %d bytes of mount %d, want %d", reader, got, mount, times*length)
			}
		}
	}
}

// Machines that make and replace the same names at once get no errors that one alone would not.
func TestSameNamesEverywhere(t *testing.T) {
	tiertest.Standard(t)
	const times = 100
	var won atomic.Int64
	onEach(t, everywhere(t), times, func(dir string, mount, n int) error {
		own := numbered(dir, -1-mount)
		err := withFile(numbered(dir, n)+".lock", unix.O_CREAT|unix.O_EXCL, func(int) error { won.Add(1); return nil })
		if errors.Is(err, unix.EEXIST) {
			err = nil
		}
		return errors.Join(err, putByte(numbered(dir, n), n), putByte(own, n), unix.Rename(own, dir+"/x"))
	})
	if won.Load() != times {
		t.Errorf("%d files were made exclusively %d times", times, won.Load())
	}
}
