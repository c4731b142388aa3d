package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// postgresDrill is PostgreSQL in a mount namespace, on a bind mount of a server's mount.
type postgresDrill struct {
	*Cluster
	t   *testing.T
	at  *Server
	pid int // pid identifies a process in the namespace.
}

// A run of pgbench goes through kills, restarts and moves. It must see no
// error, and every transaction that it has counted must be there. Two other programs share a file
// system meanwhile. The kills need Linux 6.9.
func TestMountedPostgres(t *testing.T) {
	tiertest.Extended(t)
	var major, minor int
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	if _, _ = fmt.Sscanf(string(release), "%d.%d", &major, &minor); major < 6 || major == 6 && minor < 9 {
		tiertest.NotApplicable(t, "mounts survive a crash from Linux 6.9 on")
	}
	if postgresPrograms() == "" {
		t.Skip("PostgreSQL is not installed")
	}
	if !inWorld(t) {
		return
	}
	d := &postgresDrill{Cluster: newCluster(t, 4, 3), t: t}
	d.at = d.Servers[3]
	must(t, os.Mkdir(d.at.mountPoint(), 0o700))
	d.atoll("fs", "create", "pg", "--redundancy", "replicas=3")
	d.atoll("mount", "pg", d.at.mountPoint())
	d.enterNamespace()
	const start = `pg_ctl -w -t 300 -D . -l log -o "-k /tmp -c listen_addresses= -c shared_buffers=4MB" start >/dev/null`
	d.must("initdb -A trust --no-sync -k -D . >/dev/null; " + start + "; pgbench -iq postgres 2>&1")
	defer func() { _, _ = d.postgres("pg_ctl -m immediate -D . stop") }() // PostgreSQL still runs only after a failure.

	finishSharers := d.startSharers(d.Servers[2], d.at)
	var report string
	ended := make(chan error, 1)
	go func() {
		var err error
		report, err = d.postgres("until [ -e /tmp/enough ]; do pgbench -n -c 4 -T 5 postgres; done")
		ended <- err
	}()
	repeatRounds(t, d.round)
	finishSharers()
	d.must("touch /tmp/enough")
	must(t, <-ended)
	counted := 0
	for _, m := range regexp.MustCompile(`actually processed: (\d+)`).FindAllStringSubmatch(report, -1) {
		n, _ := strconv.Atoi(m[1])
		counted += n
	}
	const balanced = "select (select sum(abalance) from pgbench_accounts) = sum(delta), count(*) from pgbench_history"
	got := d.must(`pg_ctl -w -t 300 -D . stop >/dev/null; pg_checksums -D . >/dev/null; ` + start + `
		psql -Atc "` + balanced + `"; pg_ctl -w -t 300 -D . stop >/dev/null; grep -E 'ERROR|PANIC|FATAL|WARNING' log | grep -v 'starting up' || true`)
	if want := fmt.Sprint("t|", counted); got != want {
		t.Errorf("balances, transactions and errors are %q, want %q", got, want)
	}
	t.Logf("%d transactions", counted)
	d.atoll("fs", "check", "pg")
	d.atoll("umount", "--force", d.at.mountPoint())
	must(t, errors.Join(d.Stop(), d.Crashes()))
}

func (d *postgresDrill) atoll(args ...string) string {
	d.t.Helper()
	out, err := d.at.Atoll(d.t.Context(), args...)
	must(d.t, err)
	return out
}

// enterNamespace starts a process that has a directory of the mount on /mnt, and its own /tmp.
func (d *postgresDrill) enterNamespace() {
	const script = `mkdir "$0/d"; chown postgres "$0/d"; mount --bind "$0/d" /mnt; mount -t tmpfs tmp /tmp; echo; exec sleep infinity`
	cmd := exec.Command("sh", "-ec", script, d.at.mountPoint())
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := cmd.StdoutPipe()
	must(d.t, errors.Join(err, cmd.Start()))
	d.t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	_, err = out.Read(make([]byte, 1))
	must(d.t, err)
	d.pid = cmd.Process.Pid
}

// postgresPrograms returns the directory of PostgreSQL's server programs, or "".
func postgresPrograms() string {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(found) == 0 {
		return ""
	}
	return filepath.Dir(found[len(found)-1])
}

// postgres runs a script as the user postgres, in its data directory.
func (d *postgresDrill) postgres(script string) (string, error) {
	script = "cd /mnt; PATH=" + postgresPrograms() + ":$PATH; export PGHOST=/tmp; " + script
	out, err := program(context.Background(), nil, "nsenter", "-t", strconv.Itoa(d.pid), "-m", "runuser", "-u", "postgres", "--", "sh", "-ec", script)
	return strings.TrimSpace(string(out)), err
}

func (d *postgresDrill) must(script string) string {
	d.t.Helper()
	out, err := d.postgres(script)
	must(d.t, err)
	return out
}

// round injects each fault once, with the primary at the mount's server and elsewhere.
func (d *postgresDrill) round() {
	other := d.Servers[0]
	start := func(s *Server) { must(d.t, s.Start(d.t.Context())) }
	moveTo := func(s *Server) {
		d.through("a move to "+s.Name, func() {
			d.atoll("move", "pg", "--to", s.API(), "--force")
			d.atoll("move", sharedFiles, "--to", s.API(), "--force")
		})
	}
	moveTo(d.at)
	d.through("the death of the mount's server, which is the primary", func() { d.at.Kill(); start(d.at) })
	d.through("a restart of the mount's server", func() { must(d.t, d.at.Stop()); start(d.at) })
	moveTo(other)
	d.through("the death of the mount's server", func() { d.at.Kill(); start(d.at) })
	moveTo(other)
	d.through("the primary's death and return", func() { other.Kill(); start(other) })
	moveTo(other)
	d.through("a takeover", func() {
		other.Kill()
		d.must("sync .")
		_, err := shell(d.t.Context(), filepath.Join(d.at.Dir, sharedFiles), nil, "sync .")
		must(d.t, err)
		start(other)
	})
	moveTo(other)
	for _, s := range d.Servers {
		d.through("a restart of "+s.Name, func() { must(d.t, s.Stop()); start(s) })
	}
}

// through runs a fault, and waits until pgbench goes on and the cluster is healthy.
func (d *postgresDrill) through(what string, fault func()) {
	const transactions = "psql -Atc 'select count(*) from pgbench_history'"
	begun := time.Now()
	fault()
	before := d.must(transactions)
	_, err := rig.Eventually(d.t.Context(), servedLimit, "pgbench goes on after "+what, func(context.Context) error {
		if d.must(transactions) == before || !strings.Contains(d.atoll("mount"), "(mounted") {
			return errNotYet
		}
		return nil
	})
	must(d.t, err)
	d.t.Logf("%s: no error after %v", what, time.Since(begun).Round(time.Millisecond))
	_, err = d.Healthy(d.t.Context(), healLimit)
	must(d.t, err)
}
