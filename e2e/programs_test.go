package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// Programs that people trust their data to work on a mount, and find it again after
// the server was killed.
func TestProgramsOnMount(t *testing.T) {
	needRoot(t)
	need(t, "git", "sqlite3", "fio", "tar")
	s := startServer(t)
	dir := filepath.Join(s.dir, "m")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.atoll("fs", "create", "work")
	s.atoll("mount", "work", dir)
	defer func() { s.atoll("umount", "--force", dir) }()
	in := func(args ...string) string {
		t.Helper()
		return run(t, "sh", "-ec", "cd "+dir+"; "+strings.Join(args, " "))
	}

	source, err := filepath.Abs("../internal/base/atoll")
	if err != nil {
		t.Fatal(err)
	}

	// A repository, made, cloned and checked.
	in("tar -C", source, "-cf src.tar . && mkdir src && tar -C src -xf src.tar")
	in(`cd src; git init -q . && git add . && git -c user.name=t -c user.email=t@t commit -qm all && git clone -q . ../clone && git -C ../clone fsck --strict && diff -r --exclude=.git . ../clone`)

	// A database in each journal mode.
	for _, mode := range []string{"delete", "truncate", "persist", "wal"} {
		out := in(`sqlite3 `+mode+`.db "pragma journal_mode=`+mode+`; pragma synchronous=full; create table t(x);`,
			`with recursive n(i) as (select 1 union all select i+1 from n where i<2000) insert into t select i from n;`,
			`delete from t where x%3=0; pragma integrity_check; select count(*) from t;"`)
		if !strings.Contains(out, "ok\n1334") {
			t.Errorf("sqlite with journal %s: %s", mode, out)
		}
	}
	in("fio --name=v --size=16M --rw=randrw --bs=4k --verify=crc32c --fsync=64 --ioengine=psync --runtime=20 --output=/dev/null")

	// Each is in the middle of a transaction, of which a part has reached its files.
	var kill []func()
	for _, mode := range []string{"delete", "truncate", "persist", "wal"} {
		kill = append(kill, halfDone(t, filepath.Join(dir, mode+".db"), mode))
	}
	in("sync *.db *.db-journal *.db-wal")
	killHolder(t, dir)
	s.kill()
	for _, kill := range kill {
		kill()
	}
	s.start()
	s.mountedAgain(dir)
	in("for f in delete.db truncate.db persist.db wal.db-wal; do test $(stat -c %s $f) -gt 200000; done")
	if out := in(`for m in delete truncate persist wal; do sqlite3 $m.db "pragma integrity_check; select count(*) from t"; done; git -C clone status --short`); out != strings.Repeat("ok\n1334\n", 4) {
		t.Errorf("after the crash: %s", out)
	}
	s.atoll("check", "work")
}

// halfDone has sqlite change more of a database than it keeps in memory, and not commit. It
// waits then, until it is killed.
func halfDone(t *testing.T, db, mode string) (kill func()) {
	t.Helper()
	var out syncBuffer
	cmd := exec.Command("sqlite3", "-bail", db)
	cmd.Stdout, cmd.Stderr = &out, &out
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	kill = func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	t.Cleanup(kill)
	fmt.Fprintf(in, "pragma journal_mode=%s; pragma cache_size=10; begin; delete from t where x%%2=0; insert into t select randomblob(1000) from t; select 'half';\n", mode)
	eventually(t, "sqlite in a transaction", func() bool { return strings.Contains(out.String(), "half\n") })
	return kill
}

// mountedAgain waits until a restarted server serves a mount. Looking at files does not
// tell: of the dead mount, the kernel still shows what it knew.
func (s *server) mountedAgain(dir string) {
	s.t.Helper()
	eventually(s.t, "mounted again", func() bool { return strings.Contains(s.atoll("mount"), " on "+dir+" (mounted)") })
}

// mount(8) mounts by the program's other name, as /etc/fstab has it done. What is there is
// ended also when its server is dead, and made again by the next.
func TestMountByFstab(t *testing.T) {
	needRoot(t)
	s := startServer(t)
	s.atoll("fs", "create", "photos")
	dir := filepath.Join(s.dir, "m")
	helper := filepath.Join(s.dir, "mount.atoll")
	if err := errors.Join(os.Mkdir(dir, 0o755), os.Symlink(atollPath, helper)); err != nil {
		t.Fatal(err)
	}
	mount := func(options string) result {
		// As mount(8) calls it.
		return command(t, append(s.env, "ATOLL_SERVER="+s.socket()), "", helper, "photos", dir, "-o", options)
	}
	if r := mount("rw,sideways"); r.code != 2 && r.code != 1 || !strings.Contains(r.err, "sideways") {
		t.Fatalf("an option that there is not: %d, %s", r.code, r.err)
	}
	if r := mount("rw,noexec,nosuid,_netdev,nofail,x-systemd.requires=atoll.service"); r.code != 0 {
		t.Fatal(r.err)
	}
	noexec := func() bool {
		text, err := os.ReadFile("/proc/self/mountinfo")
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, " "+dir+" ") {
				return strings.Contains(line, "noexec") && strings.Contains(line, "nosuid")
			}
		}
		return false
	}
	if !noexec() {
		t.Error("the options do not hold")
	}
	file, err := os.Create(filepath.Join(dir, "open"))
	if err != nil {
		t.Fatal(err)
	}
	if r := mount("remount,ro,noexec,nosuid,user_id=0"); r.code != 6 { // busy
		t.Errorf("remounted to read only with a file open: %d, %s", r.code, r.err)
	}
	file.Close()
	if r := mount("remount,ro,noexec,nosuid,user_id=0"); r.code != 0 {
		t.Error(r.err)
	}
	if _, err := os.Create(filepath.Join(dir, "open")); !errors.Is(err, syscall.EROFS) {
		t.Errorf("made a file where nobody may write: %v", err)
	}
	if r := mount("remount,rw,noexec,nosuid"); r.code != 0 {
		t.Error(r.err)
	}
	file, err = os.Create(filepath.Join(dir, "open"))
	if err != nil {
		t.Fatal(err)
	}
	// Another process keeps the file open. A child of this one would have to close it, and wait for the dead server.
	user := exec.Command("sleep", "infinity")
	user.Stdin = file
	must(t, errors.Join(user.Start(), file.Close()))
	defer func() { _, _ = user.Process.Kill(), user.Wait() }()
	if r := s.try("umount", dir); r.code != 6 {
		t.Errorf("unmounted with a file open: %d, %s", r.code, r.err)
	}

	s.kill()
	s.atoll("umount", "--force", dir)
	if _, err := os.Stat(filepath.Join(dir, "open")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after the mount of a dead server was ended: %v", err)
	}
	s.start()
	eventually(t, "mounted again with its options", noexec)
	s.atoll("umount", dir)
	if noexec() {
		t.Error("still mounted")
	}
}

// A machine without a server mounts by a process of its own, which goes on when the server
// was away. Meanwhile nothing is written to the directory below.
func TestClientMount(t *testing.T) {
	needRoot(t)
	s := startServer(t)
	s.atoll("fs", "create", "photos")
	dir := filepath.Join(s.dir, "m")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.atoll("mount", "--client", "photos", dir)
	defer func() { s.try("umount", "--force", dir) }()
	file := filepath.Join(dir, "a")
	write := func(text string) error { return os.WriteFile(file, []byte(text), 0o644) }
	if err := write("one"); err != nil {
		t.Fatal(err)
	}
	if got := s.atoll("fs", "cat", "photos:/a"); got != "one" {
		t.Errorf("the server has %q", got)
	}
	if r := s.try("mount", "--client", "nothing", s.dir); r.code == 0 || !strings.Contains(r.err, "nothing") {
		t.Errorf("mounted what there is not: %d, %s", r.code, r.err)
	}

	s.atoll("mount", "--client", "--remount", "--flags", "noexec", "photos", dir)
	s.atoll("snapshot", "photos@one")
	s.kill()
	s.start()
	eventually(t, "served again", func() bool { return write("lost") == nil })
	s.atoll("restore", "photos@one")
	eventually(t, "mounted again", func() bool { return write("two") == nil })
	if flags, _ := fuse.Flags(dir); flags&syscall.MS_NOEXEC == 0 {
		t.Error("its options are lost")
	}
	if got := s.atoll("fs", "cat", "photos:/a"); got != "two" {
		t.Errorf("the server has %q", got)
	}
	// Neither the server nor its credential is needed to end it.
	env := append(s.env, "ATOLL_RUNTIME_DIR="+filepath.Join(s.dir, "nothing"))
	if r := command(t, env, "", atollPath, "umount", dir, "--server", "https://192.0.2.1:7400", "--token-file", "/nowhere"); r.code != 0 {
		t.Errorf("unmounted without the credential: %d, %s", r.code, r.err)
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) > 0 {
		t.Errorf("below the mount there are %v, %v", list, err)
	}
	s.atoll("mount", "--client", "photos", dir)
	if r := command(t, env, "", atollPath, "umount", dir); r.code != 0 {
		t.Errorf("unmounted where no server runs: %d, %s", r.code, r.err)
	}
}

// PostgreSQL keeps what it has acknowledged, through the end of its server's power and of
// the one that its files are on.
func TestPostgresOnMount(t *testing.T) {
	needRoot(t)
	bins, err := filepath.Glob("/usr/lib/postgresql/*/bin")
	if err != nil || len(bins) == 0 {
		t.Skip("PostgreSQL is not installed")
	}
	s := startServer(t)
	s.atoll("fs", "create", "pg")
	dir := filepath.Join(s.dir, "m")
	if err := errors.Join(os.Mkdir(dir, 0o755), os.Chmod(s.dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	s.atoll("mount", "pg", dir)
	defer func() { s.atoll("umount", "--force", dir) }()
	run(t, "sh", "-c", "mkdir "+dir+"/d "+s.dir+"/s && chown postgres "+dir+"/d "+s.dir+"/s")
	bin := bins[len(bins)-1]
	postgres := func(line string) string {
		t.Helper()
		return run(t, "runuser", "-u", "postgres", "--", "sh", "-ec", "cd "+dir+"/d; PATH="+bin+":$PATH; export PGHOST="+s.dir+"/s; "+line)
	}
	start := `pg_ctl -w -t 60 -D . -l log -o "-k $PGHOST -c listen_addresses= -c shared_buffers=16MB" start >/dev/null`
	postgres("initdb -A trust --no-sync -D . >/dev/null; " + start + "; pgbench -iq postgres 2>/dev/null; pgbench -n -c 4 -T 2 postgres >/dev/null")
	postgres("psql -qc 'create table kept as select sum(bbalance) from pgbench_branches'")
	pid, err := os.ReadFile(dir + "/d/postmaster.pid")
	if err != nil {
		t.Fatal(err)
	}

	killHolder(t, dir)
	s.kill() // the files are gone under a running server
	leader, _, _ := strings.Cut(string(pid), "\n")
	run(t, "sh", "-c", "kill -9 "+leader+"; while kill -0 "+leader+" 2>/dev/null; do sleep 0.1; done")
	s.start()
	s.mountedAgain(dir)
	postgres("rm -f postmaster.pid; " + start)
	defer postgres("pg_ctl -m immediate -D . stop >/dev/null")
	const balanced = "select (select sum(abalance) from pgbench_accounts) = (select sum from kept) and (select sum(delta) from pgbench_history) = (select sum from kept)"
	if out := postgres(`psql -Atc "` + balanced + `"; pgbench -n -c 2 -t 20 postgres >/dev/null`); out != "t\n" {
		t.Errorf("after the crash the balances are equal: %q", out)
	}
}
