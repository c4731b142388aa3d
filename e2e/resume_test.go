package e2e_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// resident is testdata/resident.py on a mount.
type resident struct {
	t         *testing.T
	dir, name string
	cmd       *exec.Cmd
	in        io.Writer
	out       *bufio.Reader
}

// mountAt mounts a file system at a server until the test ends.
func mountAt(s *server, name, dir string, flags ...string) string {
	s.t.Helper()
	dir = filepath.Join(s.dir, dir)
	run(s.t, "mkdir", dir)
	s.atoll(append([]string{"mount", name, dir}, flags...)...)
	s.t.Cleanup(func() {
		s.try("umount", "--force", dir)
		eventually(s.t, "no process is left of "+dir, func() bool { return len(processesWith(dir)) == 0 })
	})
	return dir
}

// processesWith returns the command lines that end with an argument.
func processesWith(arg string) (found []string) {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range all {
		if text, _ := os.ReadFile(path); strings.HasSuffix(string(text), "\x00"+arg+"\x00") {
			found = append(found, string(text))
		}
	}
	return found
}

func startResident(t *testing.T, dir, name string) *resident {
	t.Helper()
	r := &resident{t: t, dir: dir, name: name, cmd: exec.Command("python3", "testdata/resident.py", dir, name, tempDir(t))}
	in, ierr := r.cmd.StdinPipe()
	out, oerr := r.cmd.StdoutPipe()
	r.cmd.Stderr, r.cmd.SysProcAttr = r.cmd.Stdout, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := errors.Join(ierr, oerr, r.cmd.Start()); err != nil {
		t.Fatal(err)
	}
	r.in, r.out = in, bufio.NewReader(out)
	t.Cleanup(func() {
		if t.Failed() { // The program may be blocked on the mount.
			_ = fuse.Clear(dir)
		}
		r.end()
	})
	r.works("at first")
	return r
}

func (r *resident) end() { _, _ = r.cmd.Process.Kill(), r.cmd.Wait() }

// ask makes the program use all its open files, and returns "ok\n" or its last output.
func (r *resident) ask() string {
	defer time.AfterFunc(patience, func() { _ = r.cmd.Process.Kill() }).Stop()
	fmt.Fprintln(r.in)
	line, _ := r.out.ReadString('\n')
	if line != "ok\n" {
		rest, _ := io.ReadAll(r.out)
		line += string(rest)
	}
	return line
}

func (r *resident) works(when string) {
	r.t.Helper()
	begun := time.Now()
	if got := r.ask(); got != "ok\n" {
		r.t.Fatalf("%s the program on %s says: %s", when, r.dir, got)
	}
	r.t.Logf("%s the program %q has answered in %v", when, r.name, time.Since(begun).Round(time.Millisecond))
}

// allWork checks that each program still works, and that its lock is visible on every mount.
func allWork(t *testing.T, when string, all ...*resident) {
	t.Helper()
	for _, r := range all {
		r.works(when)
		for _, other := range all {
			path := filepath.Join(other.dir, r.name, "named")
			if got := command(t, nil, "", "flock", "--nonblock", "--conflict-exit-code", "77", path, "true"); got.code != 77 {
				t.Fatalf("%s %s is not locked: %+v", when, path, got)
			}
		}
	}
}

// Programs that share files go on across a restart and a crash, on the server's own mount and on a client's.
func TestMountsOutliveRestart(t *testing.T) {
	needRoot(t)
	need(t, "python3", "flock")
	t.Parallel()
	s := startServer(t)
	s.atoll("fs", "create", "files")
	dir, idle := mountAt(s, "files", "m"), mountAt(s, "files", "idle")
	all := []*resident{startResident(t, dir, "local"), startResident(t, mountAt(s, "files", "c", "--client"), "client")}
	s.atoll("snapshot", "files@one")
	version := mountAt(s, "files@one", "version")
	device := run(t, "stat", "-c", "%d", version)
	for round := range rounds(1, 20) {
		s.stop()
		if round == 0 {
			if r := s.try("umount", dir); r.code != 6 || len(processesWith(dir)) != 1 {
				t.Fatalf("unmounted while in use, or no holder: %+v, %q", r, processesWith(dir))
			}
			if r := s.try("mount", "--client", "files", dir); r.code != 4 || !strings.Contains(r.err, "paused") {
				t.Fatalf("mounted over a paused mount: %+v", r)
			}
			s.atoll("umount", idle)
			eventually(t, "the holder goes with its mount", func() bool { return len(processesWith(idle)) == 0 })
		}
		s.start()
		allWork(t, "after a restart", all...)
	}
	s.mountedAgain(dir)
	eventually(t, "only the holder that stands by is left", func() bool { return len(processesWith(dir)) == 1 })
	s.mountedAgain(idle)
	if run(t, "stat", "--cached=never", "-c", "%d", version) != device {
		t.Error("the mount of a version was made again")
	}
	s.atoll("fs", "check", "files")

	s.kill()
	s.start()
	if canRecover() {
		allWork(t, "after a crash", all...)
	}
	s.mountedAgain(dir)
}

// A program that has lost a lock in a crash stays fenced across a later restart.
func TestFenceOutlivesRestart(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	t.Parallel()
	s := startServer(t)
	s.atoll("fs", "create", "files")
	dir := mountAt(s, "files", "m")
	const script = `exec 3<>"$0/a"; echo opened; read x; echo x 2>&- >"$0/b" || echo fenced`
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script, dir)
	in, ierr := cmd.StdinPipe()
	out, oerr := cmd.StdoutPipe()
	if err := errors.Join(ierr, oerr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	lines.Scan()
	killHolder(t, dir)
	s.kill()
	s.start()
	s.mountedAgain(dir)
	s.stop()
	s.start()
	fmt.Fprintln(in)
	if lines.Scan(); lines.Text() != "fenced" {
		t.Errorf("the program says %q", lines.Text())
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// Programs go on while their file system moves and each server restarts.
func TestMountsFollowFileSystem(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	need(t, "python3", "flock")
	c := &cluster{t: t}
	first := startServer(t, "--host", "host1")
	c.all = append(c.all, first)
	a, b := c.join("gateway"), c.join("gateway")
	first.atoll("fs", "create", "files")
	all := []*resident{
		startResident(t, mountAt(a, "files", "m"), "local"), startResident(t, mountAt(b, "files", "m"), "remote"),
		startResident(t, mountAt(first, "files", "c", "--client"), "client"),
	}
	for range rounds(1, 5) {
		for _, to := range []*server{b, first, a} {
			first.atoll("move", "files", "--to", to.api(), "--force")
			allWork(t, "after a move to "+to.api(), all...)
		}
		for _, s := range []*server{a, b} {
			s.stop()
			s.start()
			allWork(t, "after a restart of "+s.api(), all...)
		}
	}
	first.atoll("fs", "check", "files")
}

// PostgreSQL sees no error while its mount's server restarts or crashes and its file system moves.
func TestPostgresOutlivesRestarts(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	bins, err := filepath.Glob("/usr/lib/postgresql/*/bin")
	if err != nil || len(bins) == 0 {
		t.Skip("PostgreSQL is not installed")
	}
	s := startServer(t, "--host", "host1")
	other := (&cluster{t: t, all: []*server{s}}).join("gateway")
	s.atoll("fs", "create", "pg")
	dir := mountAt(s, "pg", "m")
	run(t, "sh", "-ec", fmt.Sprintf("cd %s; chmod 755 .; mkdir m/d s; chown postgres m/d s", s.dir))
	as := func(line string) []string {
		return []string{"-u", "postgres", "--", "sh", "-ec", "cd " + dir + "/d; PATH=" + bins[len(bins)-1] + ":$PATH; export PGHOST=" + s.dir + "/s; " + line}
	}
	postgres := func(line string) string {
		t.Helper()
		return strings.TrimSpace(run(t, "runuser", as(line)...))
	}
	postgres(`initdb -A trust --no-sync -k -D . >/dev/null
		pg_ctl -w -t 120 -D . -l log -o "-k $PGHOST -c listen_addresses= -c shared_buffers=4MB" start >/dev/null`)
	defer command(t, os.Environ(), "", "runuser", as("pg_ctl -m immediate -D . stop")...)
	postgres("pgbench -iq postgres")
	bench := exec.Command("runuser", as("until [ -e $PGHOST/enough ]; do pgbench -n -c 4 -T 3 postgres; done")...)
	var said syncBuffer
	bench.Stdout, bench.Stderr = &said, &said
	if err := bench.Start(); err != nil {
		t.Fatal(err)
	}
	restart := func() { s.stop(); s.start() }
	crash := func() { s.kill(); s.start(); s.mountedAgain(dir) }
	if !canRecover() {
		crash = restart
	}
	moveTo := func(to *server) func() {
		return func() { s.atoll("move", "pg", "--to", to.api(), "--force") }
	}
	for _, fault := range []func(){crash, crash, crash, restart, restart, moveTo(other), moveTo(s), restart} {
		const transactions = "psql -Atc 'select count(*) from pgbench_history'"
		before := postgres(transactions)
		eventually(t, "more transactions", func() bool { return postgres(transactions) != before })
		fault()
	}
	run(t, "touch", s.dir+"/s/enough")
	if err := bench.Wait(); err != nil {
		t.Fatalf("pgbench: %v\n%s", err, said.tail(20))
	}
	const balanced = "select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)"
	if out := postgres(`psql -Atqc checkpoint -c "` + balanced + `"; grep -E 'ERROR|PANIC|FATAL' log || true`); out != "t" {
		t.Errorf("the balances are equal, and the errors are: %s", out)
	}
}

// A mount of the last release keeps its files through an upgrade, and its locks hold against a new mount.
func TestReleasedMountResumes(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	need(t, "python3", "flock")
	t.Parallel()
	s := newServer(t)
	s.program = releasedProgram(t)
	s.start()
	s.atoll("fs", "create", "files")
	old := startResident(t, mountAt(s, "files", "old"), "old")
	s.stop()
	s.program = atollPath
	s.start()
	old.works("after the upgrade")
	if r := command(t, nil, "", "flock", "--nonblock", "--conflict-exit-code", "77", mountAt(s, "files", "new")+"/old/named", "true"); r.code != 77 {
		t.Errorf("the old mount's file is not locked: %+v", r)
	}
	old.works("beside a new mount")
}
