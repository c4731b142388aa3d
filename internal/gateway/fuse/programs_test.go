package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// python returns a shell command that runs a program. Only another process may map a file that this one serves.
func python(t *testing.T, program string) string {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	path := filepath.Join(t.TempDir(), "program.py")
	no(t, os.WriteFile(path, []byte(program), 0o600))
	return "python3 " + path
}

// A lock shows other mounts' changes in a mapping, and its release publishes one's own without msync.
func TestMappedCounter(t *testing.T) {
	tiertest.Standard(t)
	dirs := threeMounts(t)
	command := python(t, `
import fcntl, mmap, sys
files = [open(d + "/counter", "r+b") for d in sys.argv[1:]]
maps = [mmap.mmap(f.fileno(), 1) for f in files]
for lock in [fcntl.flock, fcntl.lockf] * 10:
    for f, m in zip(files, maps):
        lock(f, fcntl.LOCK_EX)
        m[0] += 1
        if m[0] % 2:
            lock(f, fcntl.LOCK_SH)
        lock(f, fcntl.LOCK_UN)
print(maps[-1][0])`)
	if got := shell(t, dirs[0], fmt.Sprintln("truncate -s 1 counter;", command, dirs[0], dirs[1], dirs[2])); got != "60" {
		t.Errorf("counted to %s, want 60", got)
	}
}

// SQLite's locks leave the cached pages of a sole mount, and a reader's do while nobody changes the file.
func TestLocksKeepPages(t *testing.T) {
	p := newPrimary(t)
	m := p.mountCounted(t, Options{})
	keepsPages := func(line string) {
		shell(t, m.Dir(), line+"; cat a")
		m.count(func() { shell(t, m.Dir(), line) })
		if n := m.requests[opRead].Load(); n != 0 {
			t.Errorf("%q reads the file %d times", line, n)
		}
	}
	shell(t, m.Dir(), "echo 1 >a")
	keepsPages(python(t, `
import fcntl
f = open("a", "r+b")
fcntl.lockf(f, fcntl.LOCK_EX, 512, 1 << 30)
fcntl.lockf(f, fcntl.LOCK_UN)`) + "; cat a")
	shell(t, p.mount(false, Options{}).Dir(), "mv a b; echo 2 >a")
	keepsPages("flock -s a cat a")
}

// What a sole mount has changed in a mapping under a lock is written back by the unlock, since it may be paused
// or cut off when a second mount comes.
func TestSecondMountGetsMappedChanges(t *testing.T) {
	p := newPrimary(t)
	s := startScript(t, p.mount(false, Options{}).Dir())
	s.says("echo a >file; "+python(t, `
import fcntl, mmap, sys
f = open("file", "r+b")
m = mmap.mmap(f.fileno(), 1)
fcntl.flock(f, fcntl.LOCK_EX)
m[0] = 7
fcntl.flock(f, fcntl.LOCK_UN)
print("$", flush=True)
sys.stdin.read()`), "")
	c, first := p.f.Attach(fs.ClientOptions{}), make([]byte, 1)
	defer c.Close()
	file, err := c.Lookup(fs.Root, "file")
	no(t, err)
	if _, err := c.Read(t.Context(), file.Ino, first, 0); first[0] != 7 {
		t.Errorf("the primary has %q after the unlock, %v", first, err)
	}
	if got, err := os.ReadFile(p.mount(true, Options{}).Dir() + "/file"); string(got) != "\a\n" {
		t.Errorf("the second mount reads %q, %v", got, err)
	}
}

// More first locks at once than a plain user has slots do not keep the kernel's confirmations out.
func TestManyLocksOfRemoteUser(t *testing.T) {
	dirs := threeMounts(t)
	no(t, putByte(dirs[0]+"/other", 0))
	var files []int
	for n := range 3 * maxUserRequests {
		files = append(files, opened(t, numbered(dirs[2], n)))
	}
	defer closeAll(files)
	onEach(t, make([]string, len(files)), 1, func(_ string, n, _ int) error { return unix.Flock(files[n], unix.LOCK_EX) })
}

// A database in WAL mode is used on one mount at a time, and keeps every commit.
func TestSQLiteWAL(t *testing.T) {
	tiertest.Standard(t)
	dirs := threeMounts(t)
	command := python(t, `
import sqlite3, sys, threading
def connect(d):
    c = sqlite3.connect(d + "/db", isolation_level=None, timeout=60)
    c.execute("pragma journal_mode=wal")
    c.execute("create table if not exists t(x)")
    return c
def insert(c):
    for n in range(10):
        c.execute("insert into t values(1)")
def visit(d):
    while True:
        try:
            c = connect(d)
            break
        except sqlite3.OperationalError:
            pass
    insert(c)
    c.close()
first = connect(sys.argv[1])
other = threading.Thread(target=visit, args=[sys.argv[2]])
other.start()
other.join(1)
visit(sys.argv[1])
insert(first)
print(other.is_alive())
first.close()
other.join()
print(connect(sys.argv[3]).execute("select count(*) from t").fetchone()[0])`)
	if got := shell(t, dirs[0], fmt.Sprintln(command, dirs[0], dirs[1], dirs[2])); got != "True 30" {
		t.Errorf("the second mount has waited, and the number of rows: %s", got)
	}
}

// A reader that follows a log, as tail -f does, gets the file's bytes although its own mount and others append.
func TestFollowSharedLog(t *testing.T) {
	tiertest.Standard(t)
	for name, flags := range map[string]int{"a": unix.O_WRONLY, "a+": unix.O_RDWR} {
		dirs := threeMounts(t)
		var writers, readers []int
		for _, dir := range dirs {
			writer, werr := unix.Open(dir+"/log", flags|unix.O_CREAT|unix.O_APPEND|unix.O_CLOEXEC, 0o644)
			reader, rerr := unix.Open(dir+"/log", unix.O_RDONLY|unix.O_CLOEXEC, 0)
			no(t, errors.Join(werr, rerr))
			writers, readers = append(writers, writer), append(readers, reader)
		}
		var finished atomic.Int32
		seen := make([][]byte, len(dirs))
		onEach(t, append(dirs, dirs...), 1, func(_ string, who, _ int) (err error) {
			mount := who % len(dirs)
			if who == mount {
				defer finished.Add(1)
				for n := 0; n < 100 && err == nil; n++ {
					_, err = unix.Write(writers[mount], fmt.Appendln(nil, "mount", mount, "line", n))
				}
				return err
			}
			for buf := make([]byte, 8192); ; {
				last := int(finished.Load()) == len(dirs)
				n, err := unix.Read(readers[mount], buf)
				if err != nil || last && n == 0 {
					return err
				}
				seen[mount] = append(seen[mount], buf[:n]...)
			}
		})
		closeAll(append(writers, readers...))
		want, err := os.ReadFile(dirs[0] + "/log")
		no(t, err)
		for mount, got := range seen {
			if !bytes.Equal(got, want) {
				t.Errorf("mode %s: mount %d has read %d bytes, %d of them zero, that are not the file's %d", name, mount, len(got), bytes.Count(got, []byte{0}), len(want))
			}
		}
	}
}

// A file that bypasses the cache can still be mapped, and loses its capabilities with a write.
func TestDirectAppends(t *testing.T) {
	dir := threeMounts(t)[0]
	capabilities := append([]byte{0, 0, 0, 2, 1}, make([]byte, 15)...)
	no(t, errors.Join(putByte(dir+"/a", 1), unix.Setxattr(dir+"/a", "security.capability", capabilities, 0)))
	no(t, withFile(dir+"/a", unix.O_RDWR|unix.O_APPEND, func(fd int) error {
		_, werr := unix.Write(fd, []byte{2})
		mapping, err := unix.Mmap(fd, 0, 2, unix.PROT_READ, unix.MAP_SHARED)
		return errors.Join(werr, err, unix.Munmap(mapping))
	}))
	if _, err := unix.Getxattr(dir+"/a", "security.capability", nil); err != unix.ENODATA {
		t.Errorf("reading the capabilities returns %v", err)
	}
}

// Mounts that create and remove one lock file can always open it.
func TestCreateAndRemoveEverywhere(t *testing.T) {
	tiertest.Standard(t)
	onEach(t, threeMounts(t), 200, func(dir string, _, _ int) error {
		defer unix.Unlink(dir + "/lock")
		return withFile(dir+"/lock", unix.O_RDWR|unix.O_CREAT|unix.O_TRUNC, func(int) error { return nil })
	})
}

// The pause of the first mount at the primary delays no lock of another.
func TestPauseDelaysNoLock(t *testing.T) {
	p := newPrimary(t)
	first, other := p.mount(false, Options{}), p.mount(true, Options{})
	first.pause()
	shell(t, other.Dir(), "flock -n lock true")
	no(t, first.resume(false))
}
