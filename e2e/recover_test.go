package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// killHolder ends the process that stands by for a server's mount, so that a crash ends the mount.
func killHolder(t *testing.T, dir string) {
	t.Helper()
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range all {
		if text, _ := os.ReadFile(path); strings.HasSuffix(string(text), "\x00hold-mount\x00"+dir+"\x00") {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		}
	}
	eventually(t, "the holder has exited", func() bool { return len(processesWith("hold-mount\x00"+dir)) == 0 })
}

// canRecover reports whether this is Linux 6.9 or later. Before, a crash ends a mount.
func canRecover() bool {
	text, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	parts := strings.FieldsFunc(string(text)+".0.0", func(r rune) bool { return r < '0' || r > '9' })
	major, _ := strconv.Atoi(parts[0])
	minor, _ := strconv.Atoi(parts[1])
	return major > 6 || major == 6 && minor >= 9
}

func needResend(t *testing.T) {
	t.Helper()
	if !canRecover() {
		tiertest.NotApplicable(t, "needs Linux 6.9")
	}
}

// Programs go on across a SIGKILL of the server, on its exclusive mount and on a client's, and lose nothing.
func TestMountsOutliveCrash(t *testing.T) {
	needRoot(t)
	needResend(t)
	need(t, "python3", "flock")
	t.Parallel()
	s := startServer(t)
	s.atoll("fs", "create", "own")
	s.atoll("fs", "create", "far")
	s.atoll("snapshot", "own@one")
	dir, version := mountAt(s, "own", "m", "--exclusive"), mountAt(s, "own@one", "version")
	device := run(t, "stat", "-c", "%d", version)
	all := []*resident{startResident(t, dir, "local"), startResident(t, mountAt(s, "far", "c", "--client"), "client")}
	for range rounds(1, 30) {
		s.kill()
		s.start()
		for _, r := range all {
			r.works("after a crash")
		}
		s.mountedAgain(dir)
		s.mountedAgain(version)
	}
	if run(t, "stat", "--cached=never", "-c", "%d", version) != device {
		t.Error("the mount of a version was made again")
	}
	for _, r := range all {
		allWork(t, "in the end", r)
	}
	for _, args := range [][]string{{"rm", "own:/turn"}, {"mount", "own", tempDir(t)}, {"mount", "own", tempDir(t), "--client"}} {
		if r := s.try(args...); r.code == 0 || !strings.Contains(r.err, "has an exclusive mount") {
			t.Errorf("%v beside an exclusive mount: %+v", args, r)
		}
	}
	s.atoll("fs", "check", "own")
	s.atoll("fs", "check", "far")
}

// Programs on three mounts go on when the primary dies and another server takes over, and when a server
// that only relays a mount is killed.
func TestMountOutlivesPrimary(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	needResend(t)
	need(t, "python3", "flock")
	c := &cluster{t: t}
	first := startServer(t, "--host", "host1")
	c.all = append(c.all, first)
	primary, relay := c.join("gateway"), c.join("gateway")
	first.atoll("fs", "create", "files")
	first.atoll("move", "files", "--to", primary.api(), "--force")
	mountAt(primary, "files", "idle")
	all := []*resident{
		startResident(t, mountAt(relay, "files", "m"), "one"), startResident(t, mountAt(first, "files", "m"), "two"),
		startResident(t, mountAt(first, "files", "c", "--client"), "three"),
	}
	relay.kill()
	relay.start()
	allWork(t, "after a crash of a mount's server", all...)
	primary.kill()
	allWork(t, "after the death of the primary", all...)
	first.atoll("fs", "check", "files")
}

// A mount outlives a server that is killed while the kernel writes back a mapping for an unlock.
func TestKillDuringUnlock(t *testing.T) {
	needRoot(t)
	needResend(t)
	need(t, "python3")
	t.Parallel()
	s := startServer(t)
	s.atoll("fs", "create", "files")
	mountAt(s, "files", "second") // A sole mount would not write back.
	const program = `
import fcntl, mmap, os, sys, threading
f = open(sys.argv[1], "w+b")
f.truncate(8 << 20)
m = mmap.mmap(f.fileno(), 0)
fcntl.flock(f, fcntl.LOCK_EX)
m.write(b"x" * len(m))
threading.Timer(0.01, os.kill, [int(sys.argv[2]), 9]).start()
fcntl.flock(f, fcntl.LOCK_UN)
os.fsync(f)
print(f.read().count(b"x"))`
	cmd := exec.CommandContext(t.Context(), "python3", "-c", program, mountAt(s, "files", "m")+"/file", strconv.Itoa(s.cmd.Process.Pid))
	var out syncBuffer
	cmd.Stdout, cmd.Stderr = &out, &out
	must(t, cmd.Start())
	eventually(t, "the server is dead", func() bool { return s.cmd.Process.Signal(syscall.Signal(0)) != nil })
	<-s.done
	s.start()
	if err := cmd.Wait(); err != nil || out.String() != "8388608\n" {
		t.Errorf("the program says %q, %v", out.String(), err)
	}
}
