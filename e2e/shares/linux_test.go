package shares_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

var nfsVersions = []string{"4.1", "3"}

// guest is a Linux kernel in QEMU, with the address 10.0.0.4 on a site's bridge. testdata/guest/init.sh has its commands.
type guest struct{ console *session }

func (s *site) bootGuest(pjdfstest string) *guest {
	t, dir := s.t, s.t.TempDir()
	need(t, "qemu-system-x86_64", "busybox", "modprobe", "mount.nfs", "git", "sqlite3")
	run(t, "bash", "testdata/guest/image.sh", dir, pjdfstest)
	s.ip("tuntap add guest mode tap")
	s.ip("link set guest up master hub")
	// With fixed addresses, QEMU translates each program only once.
	cmd := exec.CommandContext(t.Context(), "nsenter", "--target", s.bridge, "--net", "qemu-system-x86_64",
		"-accel", "tcg", "-cpu", "qemu64,+rdrand", "-m", "1024", "-no-user-config", "-nodefaults", "-display", "none", "-no-reboot", "-serial", "stdio",
		"-kernel", dir+"/kernel", "-initrd", dir+"/initramfs", "-append", "console=ttyS0 loglevel=1 panic=-1 norandmaps mitigations=off",
		"-netdev", "tap,id=net,ifname=guest,script=no,downscript=no", "-device", "virtio-net-pci,netdev=net,romfile=")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	g := &guest{startSession(t, cmd)}
	g.console.limit = 5 * time.Minute
	g.console.expect("ready\n")
	return g
}

// run runs one line that must succeed.
func (g *guest) run(format string, args ...any) string {
	t, line, began := g.console.t, fmt.Sprintf(format, args...), time.Now()
	t.Helper()
	g.console.send("%s", line)
	out, ok := strings.CutSuffix(g.console.expect(".end\n"), "exit code 0.end\n")
	if !ok {
		g.console.send("dmesg | tail -20")
		t.Fatalf("guest: %s:\n%s%s", line, out, g.console.expect(".end\n"))
	}
	if took := time.Since(began); took > 2*time.Second {
		t.Logf("%v in the guest: %.80s", took.Round(time.Second), line)
	}
	return strings.TrimSpace(out)
}

// Linux's client runs git and SQLite over NFS 4.1 and 3. It then holds a lock and writes while the share's machine dies, with
// and without the primary, and while the share is moved. A third host checks everything through a mount of its own.
func TestLinuxClient(t *testing.T) {
	requireSuites(t, "suites-nfs")
	s := newSite(t, 3, 0)
	first, second, witness := s.hosts[0], s.hosts[1], s.hosts[2]
	const status = "systemctl show --property StatusText atoll-nfs@photos"
	first.run("atoll fs create photos")
	s.follow(blocksOf(t, "nfs", failover)...)
	version3 := blocksOf(t, "nfs", "NFS 3")[0].commands
	s.follow(block{[]int{0, 1}, append([]string{"echo LEASE=60 >>/etc/atoll/nfs-photos.conf"}, version3...)}) // That is the default outside tests.
	first.until(status, "serving")
	witness.run("atoll mount photos /mnt")

	g := s.bootGuest("")
	for _, v := range nfsVersions {
		g.run("mount_share %s 10.0.0.10 /mnt/%[1]s; cd /mnt/%[1]s; chown -R 7 .; chown -R 0 .; mkdir -p %[1]s/deep/down; [ -z \"$(ls -A | grep atoll)\" ]", v)
		g.run("cd /mnt/%s/%[1]s; use_git", v)
		witness.run("cd /mnt/" + v + "/second && git fsck --strict && git diff --exit-code HEAD && [ $(git rev-list --count HEAD) = 2 ]")
		checkSQLite(g, witness, v)
	}

	first.run("atoll move photos --force --to host1")
	g.run("cd /mnt/4.1/4.1; in_background lock hold; until [ -s /tmp/locked ]; do sleep 1; done")
	for _, v := range nfsVersions {
		g.run("cd /mnt/%s/%[1]s/deep/down; in_background %[1]s append %[1]s", v)
	}
	g.goesOn(witness, "the start")
	first.powerOff()
	g.goesOn(witness, "the death of the share and its primary")
	first.boot()
	first.until(status, "standing by")
	second.run("systemctl restart atoll-nfs@photos")
	g.goesOn(witness, "a move of the share")
	first.until(status, "serving")
	witness.run("atoll move photos --force --to host3")
	first.powerOff()
	g.goesOn(witness, "the death of the share alone")

	g.run("touch /tmp/stop; for name in lock 4.1 3; do until [ -e /tmp/$name.end ]; do sleep 1; done; cat /tmp/$name.end; grep -q 'ended with 0' /tmp/$name.end; done")
	for _, v := range nfsVersions {
		witness.run(fmt.Sprintf("cd /mnt/%s/deep/down && ls last && for i in $(seq %s); do echo $i; head -c 1100k /usr/bin/git; done | cmp - log", v, g.run("cat /tmp/%s.count", v)))
	}
	witness.checkCounter("4.1", -1)
}

// goesOn waits until the guest's writers commit again, and it can open files. It must still hold its lock.
func (g *guest) goesOn(witness *host, since string) {
	began := time.Now()
	g.run("await_commits 4.1 3")
	committed := time.Since(began)
	g.run("date >/mnt/4.1/opened")
	witness.t.Logf("after %s, writes went on in %v, and opens in %v", since, committed.Round(time.Second), time.Since(began).Round(time.Second))
	witness.fails("sqlite3 /mnt/4.1/db 'BEGIN EXCLUSIVE'", "database is locked")
}

// checkSQLite has two of the guest's processes count in one database. With NFS 4.1, whose locks reach the server, a host joins them.
func checkSQLite(g *guest, witness *host, version string) {
	g.run("cd /mnt/%s/%[1]s; sqlite3 db 'CREATE TABLE counter (n); INSERT INTO counter VALUES (0)'", version)
	g.run("cd /mnt/%s/%[1]s; in_background count%[1]s count", version)
	want := 50
	within(witness.t, g.console.limit, "count", func() error {
		if end := g.run("cat /tmp/count%s.end 2>/dev/null || true", version); end == "ended with 0" {
			return nil
		} else if end != "" {
			witness.t.Fatal(end)
		}
		if version != "3" {
			witness.run("sqlite3 -cmd '.timeout 60000' /mnt/" + version + "/db 'BEGIN IMMEDIATE; UPDATE counter SET n = n + 1; COMMIT'")
			want++
		}
		return os.ErrDeadlineExceeded
	})
	witness.t.Logf("NFS %s: SQLite has counted to %d", version, want)
	witness.checkCounter(version, want)
}

func (h *host) checkCounter(version string, want int) {
	h.t.Helper()
	if got := h.run("sqlite3 /mnt/" + version + "/db 'PRAGMA integrity_check; SELECT n FROM counter'"); got != fmt.Sprint("ok\n", want) {
		h.t.Fatalf("the database of NFS %s has %q, want %d", version, got, want)
	}
}

// Each check of pjdfstest that fails on the share must also fail with the same Ganesha on ext4.
func TestLinuxPjdfstest(t *testing.T) {
	requireSuites(t, "suites-nfs")
	s := newSite(t, 1, 1)
	server, local := s.hosts[0], s.hosts[1]
	server.run("atoll fs create photos")
	s.follow(slices.Concat(blocksOf(t, "nfs", ""), blocksOf(t, "nfs", otherMachines), blocksOf(t, "nfs", "NFS 3"))...)
	settings := server.run("cat /run/atoll-shares/nfs-photos/ganesha.conf")
	local.writeFile("/root/ganesha.conf", strings.NewReplacer("10.0.0.1", "10.0.0.2", "atoll-photos", "local", "/run/atoll-shares/nfs-photos/files", "/mnt").Replace(settings))
	local.run(`truncate -s 1G disk && mkfs.ext4 -q disk && mount -o loop disk /mnt && mkdir /mnt/.atoll-nfs && systemctl start rpcbind
		systemd-run --unit atoll-none ganesha.nfsd -F -f /root/ganesha.conf -p /run/ganesha.pid -L STDERR`)

	g := s.bootGuest(filepath.Join(os.Getenv("ATOLL_SUITES"), "pjdfstest"))
	g.console.limit = 30 * time.Minute
	for _, v := range nfsVersions {
		checks, onAtoll := g.pjdfstest(v, "10.0.0.1", strings.Fields(os.Getenv("TESTS")))
		t.Logf("NFS %s: %d of %d checks pass", v, checks-len(onAtoll), checks)
		files := map[string]bool{}
		for check := range onAtoll {
			files[strings.Fields(check)[0]] = true
		}
		if len(files) == 0 {
			continue
		}
		_, onExt4 := g.pjdfstest(v, "10.0.0.2", slices.Sorted(maps.Keys(files)))
		for _, check := range slices.Sorted(maps.Keys(onAtoll)) {
			if onExt4[check] == "" {
				t.Errorf("NFS %s: %s fails only on Atoll: %s", v, check, onAtoll[check])
			} else {
				t.Logf("NFS %s: %s fails on both: %s", v, check, onAtoll[check])
			}
		}
	}
}

// pjdfstest runs some of that suite's files, or all. It returns the number of checks, and the failures by file and number.
func (g *guest) pjdfstest(version, address string, files []string) (checks int, failures map[string]string) {
	t := g.console.t
	out := g.run("mount_share %s %s /mnt/%[1]s-%[2]s; cd /mnt/%[1]s-%[2]s; mkdir %[1]s; cd %[1]s; pjdfstest %[3]s", version, address, strings.Join(files, " "))
	for _, m := range regexp.MustCompile(`(?m)^ran (\S+) (\d+) (\d+)$`).FindAllStringSubmatch(out, -1) {
		ran, _ := strconv.Atoi(m[2]) // The pattern admits only digits.
		if checks += ran; ran == 0 || m[2] != m[3] {
			t.Errorf("NFS %s at %s: %s has run %d of %s checks", version, address, m[1], ran, m[3])
		}
	}
	if checks == 0 {
		t.Fatalf("pjdfstest has run nothing:\n%s", out)
	}
	failures = map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^failed (\S+ \d+) (.+)$`).FindAllStringSubmatch(out, -1) {
		failures[m[1]] = m[2]
	}
	return checks, failures
}
