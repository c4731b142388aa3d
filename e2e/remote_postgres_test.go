package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// One rule protects a cluster under load, with PostgreSQL's data and WAL on two volumes. The
// cluster is deleted, and two commands bring everything back on a new one.
func TestRemoteDrillPostgres(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	pg, s3, secrets := newDrillPostgres(t), s3test.Start(t), tempDir(t)
	config, keyFile, login := s3.Config(t), filepath.Join(secrets, "key"), filepath.Join(secrets, "s3.env")
	writeLogin(t, login, s3.AccessKey, s3.SecretKey)
	add := []string{"remote", "add", "vault", config.Address, "--region", s3.Region, "--key-file", keyFile, "--credentials-file", login}

	old := startServer(t, "--redis", fmt.Sprint("127.0.0.1:", freePorts(t, 1)))
	old.atoll("remote", "keygen", keyFile)
	old.atoll(add...)
	populateDrill(old)
	detach := pg.attach(old, "--mkfs", "ext4")
	pg.run("initdb -A trust --no-sync -k --wal-segsize 1 -D data/pg -X $PWD/wal/pg")
	stopPostgres := pg.start()
	pg.run("pgbench -iq postgres; sync -f data wal")
	stopBench, stopLoad := pg.bench(), startDrillLoad(old)
	defer stopLoad()

	old.atoll("remote", "rule", "set", "everything", "vault", "--all", "--keep", longRule(0))
	awaitRuleCopies(old, 1)
	committed := pg.awaitTransactions()
	old.atoll("remote", "rule", "run", "everything")
	awaitRuleCopies(old, 2)
	stopBench()
	stopLoad()
	contents, settings, users := drillContents(old, "@2"), drillSettings(old), old.accounts()
	key, err := remote.ParseKey("AGE-SECRET-KEY-1" + keyPart(t, keyFile))
	if err != nil {
		t.Fatal(err)
	}
	awaitDescription(t, config, remote.Options{Key: key}, "everything")
	stopPostgres()
	detach()
	old.kill()
	if err := os.RemoveAll(old.data); err != nil {
		t.Fatal(err)
	}

	fresh := startServer(t, "--redis", fmt.Sprint("127.0.0.1:", freePorts(t, 1)))
	fresh.atoll(add...)
	copies := fresh.copies("vault")
	fresh.mentions("3 users, 3 directories and 1 rule", "remote", "restore", "vault", "--all")
	fresh.atoll("cluster", "resume", "--yes")

	pg.attach(fresh)
	pg.start()
	pg.check(committed)
	if got := drillContents(fresh, ""); !slices.Equal(got, contents) {
		t.Errorf("restored\n%q, want\n%q", got, contents)
	}
	if got, want := fmt.Sprint(drillSettings(fresh), fresh.accounts()), fmt.Sprint(settings, users); got != want {
		t.Errorf("restored settings and users\n%s, want\n%s", got, want)
	}
	fresh.loggedIn("dba", "dba-secret").create("pg/more", "1M")
	fresh.loggedIn("alice", "alice-secret").atoll("mkdir", "empty/more")
	fresh.loggedIn("alice", "alice-secret").refuses(5, "denied", "mkdir", "pg/other")
	fresh.loggedIn("alice", "dba-secret").refuses(5, "wrong", "ls")
	operator := fresh.loggedIn("operator", "operator-secret")
	operator.mentions("paused", "remote", "rule", "ls")
	if got := fresh.copies("vault"); !slices.Equal(got, copies) {
		t.Errorf("the drill has changed the copies from %+v to %+v", copies, got)
	}
	operator.atoll("remote", "rule", "resume", "everything")
	eventually(t, "the resumed rule copies", func() bool { return fresh.copyState("vault", "pg/more").Version > 0 })
}

func populateDrill(s *server) {
	s.addUserWith("dba", "dba-secret", "--strict", "--directory", "pg")
	s.addUserWith("operator", "operator-secret", "--admin")
	s.addUserWith("alice", "alice-secret")
	s.atoll("user", "quota", "alice", "2G")
	s.atoll("mkdir", "empty")
	s.atoll("chown", "alice", "empty")
	s.create("pg/data", "512M", "--owner", "dba")
	s.create("pg/wal", "512M", "--owner", "dba")
	s.create("vm/disk", "8M", "--cache", "writethrough")
	s.atoll("fs", "create", "photos", "--owner", "alice")
	s.atoll("quota", "photos", "1G")
	s.atoll("db", "create", "db0", "--split")
}

func awaitRuleCopies(s *server, version int) {
	s.t.Helper()
	for _, name := range []string{"pg/data", "pg/wal"} {
		eventually(s.t, name+" is copied", func() bool { return s.copyState("vault", name).Version >= version })
	}
	awaitCopies(s, version)
}

// drillPostgres runs PostgreSQL in a directory, in which pg/data and pg/wal are mounted as data and
// wal. Whatever its methods start ends with the test, or earlier by the function that they return.
type drillPostgres struct {
	t        *testing.T
	bin, dir string
}

func newDrillPostgres(t *testing.T) *drillPostgres {
	needRoot(t)
	need(t, "mkfs.ext4", "losetup", "runuser", "pg_lsclusters")
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pg_amcheck")
	if len(found) == 0 {
		t.Skip("PostgreSQL is not installed")
	}
	p := &drillPostgres{t: t, bin: filepath.Dir(found[len(found)-1]), dir: tempDir(t)}
	run(t, "chown", "postgres", p.dir)
	return p
}

func (p *drillPostgres) atEnd(stop func()) func() {
	stop = sync.OnceFunc(stop)
	p.t.Cleanup(stop)
	return stop
}

func (p *drillPostgres) attach(s *server, flags ...string) (detach func()) {
	host, names := machine(p.t, s, s.program), []string{"data", "wal"}
	detach = p.atEnd(func() {
		for _, name := range names {
			host.try("volume", "detach", "pg/"+name, "--force")
		}
	})
	for _, name := range names {
		host.atoll(append([]string{"volume", "attach", "pg/" + name, "--mount", filepath.Join(p.dir, name)}, flags...)...)
		run(p.t, "chown", "postgres", filepath.Join(p.dir, name))
	}
	return detach
}

func (p *drillPostgres) args(script string) []string {
	return []string{"-u", "postgres", "--", "sh", "-ec", fmt.Sprintf("cd %s; export PATH=%s:$PATH PGHOST=$PWD; %s", p.dir, p.bin, script)}
}

func (p *drillPostgres) run(script string) string {
	p.t.Helper()
	return strings.TrimSpace(run(p.t, "runuser", p.args(script)...))
}

// start uses few buffers and frequent checkpoints, so that the data volume changes all the time too.
func (p *drillPostgres) start() (stop func()) {
	stop = p.atEnd(func() { command(p.t, os.Environ(), "", "runuser", p.args("pg_ctl -m immediate -D data/pg stop")...) })
	const options = "-k $PWD -c listen_addresses= -c shared_buffers=2MB -c min_wal_size=2MB -c max_wal_size=4MB -c backend_flush_after=8"
	p.run(`rm -f log data/pg/postmaster.pid; pg_ctl -w -t 120 -D data/pg -l log -o "` + options + `" start || { cat log; false; }`)
	return stop
}

func (p *drillPostgres) bench() (stop func()) {
	var said syncBuffer
	cmd := exec.Command("runuser", p.args("until [ -e enough ]; do pgbench -n -c 2 -R 200 -T 2 postgres; done")...)
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	return p.atEnd(func() {
		p.run("touch enough")
		if err := cmd.Wait(); err != nil {
			p.t.Errorf("pgbench: %v\n%s", err, said.tail(20))
		}
	})
}

// awaitTransactions waits until the number of committed transactions grows, and returns it.
func (p *drillPostgres) awaitTransactions() string {
	const count = "psql -Atc 'select count(*) from pgbench_history'"
	before := p.run(count)
	eventually(p.t, "more transactions", func() bool { return p.run(count) != before })
	return p.run(count)
}

// check verifies tables, indexes and balances. The checkpoint fails if a changed page is ahead of the WAL.
func (p *drillPostgres) check(committed string) {
	p.run("pg_amcheck --install-missing --heapallindexed --parent-check postgres")
	query := "select count(*) >= " + committed + `, sum(delta) = (select sum(abalance) from pgbench_accounts),
		sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history`
	if out := p.run(`psql -Atqc "` + query + `" -c checkpoint; grep -E 'ERROR|PANIC' log || true`); out != "t|t|t" {
		p.t.Errorf("want %s transactions or more, equal balances and no errors: %s", committed, out)
	}
}
