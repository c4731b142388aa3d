package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A plain Unix user mounts and writes their own file system with their own password, at a
// server that root runs, and the mount comes back after a restart.
func TestPlainUserMounts(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "fusermount3")
	if st, err := os.Stat("/dev/fuse"); err != nil || st.Mode()&0o006 != 0o006 {
		t.Skip("/dev/fuse is not for all users")
	}
	s := startServer(t)
	if r := command(t, s.env, "secret\n", atollPath, "user", "add", "alice", "--strict", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	s.atoll("fs", "create", "photos", "--owner", "alice")
	s.atoll("fs", "create", "other")
	const nobody = 65534
	home := tempDir(t)
	if err := errors.Join(os.Chown(home, nobody, nobody), os.Chmod(filepath.Dir(atollPath), 0o755)); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"m", "n"} {
		t.Cleanup(func() { _ = unix.Unmount(filepath.Join(home, dir), unix.MNT_FORCE|unix.MNT_DETACH) }) // A mount remains only after a failure.
	}
	// fusermount3 fails to mount once after the file "fail" was made.
	const flaky = "#!/bin/sh\nif [ $1 = -o ] && /bin/rm \"${0%/*}/fail\" 2>/dev/null; then exit 1; fi\nexec "
	program, _ := exec.LookPath("fusermount3")
	if err := os.WriteFile(filepath.Join(home, "script"), []byte(flaky+program+` "$@"`), 0o644); err != nil {
		t.Fatal(err)
	}
	run(t, "install", filepath.Join(home, "script"), filepath.Join(home, "fusermount3")) // install makes the copy, so no fork of this process has it open for writing.
	shell := func(ctx context.Context, script string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, "sh", "-ec", script)
		cmd.Env = environ(home, "PATH="+home+":"+filepath.Dir(atollPath)+":/usr/bin:/bin", "ATOLL_SERVER=http://"+s.api())
		cmd.Dir, cmd.WaitDelay = home, 5*time.Second
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
		return cmd
	}
	try := func(script string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		out, err := shell(ctx, script).CombinedOutput()
		return strings.Join(strings.Fields(string(out)), " "), err
	}
	expect := func(script, want string) {
		t.Helper()
		if got, err := try(script); err != nil || got != want {
			t.Fatalf("%s: %v\n%s\nwant %s", script, err, got, want)
		}
	}
	const login = " --user alice --password-file password -q"
	expect("mkdir m; echo secret >password; echo wrong >wrong; echo 1 >a; atoll cp a photos:/a"+login+" >/dev/null", "")
	for _, refused := range []string{"other m" + login, "photos m --user alice --password-file wrong", "photos m"} {
		if out, err := try("atoll mount " + refused); err == nil || !strings.Contains(out, "denied") {
			t.Errorf("mount %s: %v: %s", refused, err, out)
		}
	}
	expect("atoll mount photos m"+login+"; echo 2 >>m/a; mkdir m/d; cp -p a m/d; stat -c %u m m/a m/d/a | uniq; sync m", fmt.Sprint(nobody))
	s.atoll("snapshot", "photos", "--name", "one")
	expect("cat m/.versions/one/a; atoll mount"+login+" | grep -F "+home+"/", "1 2 photos on "+home+"/m (mounted by another process)")
	expect("exec 3<m/a; ! atoll umount m 2>/dev/null", "")

	// Another server forwards the mount to the primary, and the user's permissions with it.
	gateway := (&cluster{t: t, all: []*server{s}}).join("gateway")
	expect("mkdir n; atoll mount photos:/d n --server http://"+gateway.api()+login+"; echo 4 >n/b; chmod u+s n/b 2>/dev/null || cat m/d/b; atoll umount n", "4")
	gateway.stop()

	// A program with a file open for writing goes on after a restart and a crash. A restore ends the
	// mount, so it may lose a lock, and is fenced after that.
	expect("mkfifo opened restarted back result; touch fail", "")
	holder := shell(t.Context(), "exec 3<>m/a; echo >opened; read x <restarted; cat <&3 >result; read x <back; if echo x >m/x; then echo wrote; else echo fenced; fi >result")
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = holder.Wait() }) // The end of the test's context has killed it.
	expect("cat opened", "")
	s.stop()
	s.start()
	if canRecover() {
		expect("echo unsynced >m/late", "")
		s.kill()
		s.start()
		expect("cat m/late", "unsynced")
	}
	expect("echo >restarted; cat result; sync m", "1 2")
	s.atoll("restore", "photos@one")
	eventually(t, "the mount is back", func() bool { _, err := try("test ! -e fail; test -f m/a; echo 3 >>m/a"); return err == nil })
	expect("echo >back; cat result; test ! -e fail", "fenced")
	if err := holder.Wait(); err != nil {
		t.Error(err)
	}
	expect("atoll umount m; ls m; atoll mount photos@one m"+login+"; cat m/a; atoll umount m; atoll cp photos:/a -"+login, "1 2 1 2 3")
}

// While a plain user's server cannot mount again, the given-up mount keeps programs out of the directory underneath.
func TestPlainUsersServerCoversItsMounts(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "fusermount3")
	if st, err := os.Stat("/dev/fuse"); err != nil || st.Mode()&0o006 != 0o006 {
		t.Skip("/dev/fuse is not for all users")
	}
	if table, _ := os.ReadFile("/proc/mounts"); !strings.Contains(string(table), " fusectl ") {
		t.Skip("fusectl is not mounted")
	}
	tiertest.Cluster(t)
	const nobody = 65534
	const script = `atoll server --nbd none --redis none 2>>log &
trap 'kill $!; wait' EXIT
exec 3>&1 >>log 2>&1
until atoll fs create photos; do sleep 0.1; done
atoll snapshot photos --name empty; atoll mkdir photos:/d
mkdir m; atoll mount photos:/d m
atoll restore photos@empty --yes
until atoll mount | grep "of the file system"; do sleep 0.1; done
touch m/underneath || echo refused >&3
atoll mkdir photos:/d
until stat -f -c %T m | grep fuse; do sleep 0.1; done; touch m/back
atoll umount m; ls m >&3`
	home := tempDir(t)
	must(t, errors.Join(os.Chown(home, nobody, nobody), os.Chmod(filepath.Dir(atollPath), 0o755)))
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(home, "m"), unix.MNT_FORCE|unix.MNT_DETACH) }) // A mount remains only after a failure.
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Env = environ(home, "PATH="+filepath.Dir(atollPath)+":/usr/bin:/bin", "ATOLL_CONFIG="+os.DevNull, "ATOLL_SPARE=0", fmt.Sprint("ATOLL_LISTEN=127.0.0.1:", freePorts(t, 3)))
	cmd.Dir, cmd.WaitDelay = home, 5*time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if out, err := cmd.Output(); err != nil || string(out) != "refused\n" {
		log, _ := os.ReadFile(filepath.Join(home, "log"))
		t.Errorf("%q, %v\n%s", out, err, log)
	}
}

// One user gets a limited number of mounts, and a new one when another has ended.
func TestUserMountsAreLimited(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	if r := command(t, s.env, "secret\n", atollPath, "user", "add", "alice", "--strict", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	s.atoll("fs", "create", "photos", "--owner", "alice")
	c, err := api.NewClient("http://"+s.api(), api.Credential{User: "alice", Password: "secret"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var last net.Conn
	mount := func(query string) error {
		conn, err := c.Switch(t.Context(), files.Address("photos", "")+query, files.UserMountProtocol)
		if err == nil {
			last = conn
			t.Cleanup(func() { conn.Close() })
		}
		return err
	}
	for range 16 {
		if err := mount("?uid=1&gid=1"); err != nil {
			t.Fatal(err)
		}
	}
	if err := mount("?uid=1&gid=1"); !errors.Is(err, atoll.ErrBusy) {
		t.Fatalf("one mount too many: %v", err)
	}
	last.Close()
	eventually(t, "a mount without a user is refused as invalid", func() bool { return errors.Is(mount(""), atoll.ErrInvalid) })
	eventually(t, "another mount fits", func() bool { return mount("?uid=1&gid=1") == nil })
}
