package shares_test

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// requireSuites skips a test unless "make suites-shares" runs it.
func requireSuites(t *testing.T) {
	if os.Getenv("ATOLL_SHARE_SUITES") == "" {
		tiertest.Separate(t, "make suites-shares")
	}
}

// guest is an emulated Linux machine at 10.0.0.4.
type guest struct{ *session }

// bootGuest starts the guest, with the directory of pjdfstest unless that is empty.
func (s *site) bootGuest(pjdfstest string) guest {
	t := s.t
	need(t, "qemu-system-x86_64", "busybox", "git", "sqlite3", "mount.nfs4")
	kernels, _ := filepath.Glob("/boot/vmlinuz-*-cloud-amd64")
	if len(kernels) == 0 {
		t.Skip("linux-image-cloud-amd64 is not installed")
	}
	kernel, initramfs := kernels[len(kernels)-1], filepath.Join(t.TempDir(), "initramfs")
	run(t, "bash", "testdata/initramfs.sh", strings.TrimPrefix(kernel, "/boot/vmlinuz-"), pjdfstest, t.TempDir(), initramfs)
	s.ip("tuntap add guest mode tap")
	s.ip("link set guest up master hub")
	g := guest{startSession(t, exec.CommandContext(t.Context(), "nsenter", "--target", s.bridge, "--net", "qemu-system-x86_64", "-m", "512",
		"-nodefaults", "-display", "none", "-no-reboot", "-serial", "stdio", "-kernel", kernel, "-initrd", initramfs,
		"-append", "console=ttyS0 quiet panic=-1 mitigations=off", "-nic", "tap,ifname=guest,script=no,downscript=no,model=virtio-net-pci"))}
	g.limit = 3 * patience
	g.expect("guest ready")
	return g
}

// run runs a line that must succeed in the guest's shell.
func (g guest) run(line string) string {
	g.t.Helper()
	began := time.Now()
	g.send("{ %s; } </dev/null; echo \"code $? ended\"", line)
	out := g.expect(" ended")
	if !strings.Contains(out, "code 0 ended") {
		g.t.Fatalf("%s:\n%s", line, out)
	}
	g.t.Logf("%v: %.100s", time.Since(began).Round(time.Second), line)
	return out
}

// mount runs the page's command.
func (g guest) mount(address string) {
	page, err := os.ReadFile(repo + "/docs/guide/nfs.md")
	must(g.t, err)
	command := regexp.MustCompile(`(?m)^sudo (mount .*)$`).FindSubmatch(page)[1]
	g.run("/usr/bin/" + strings.Replace(string(command), "10.0.0.1", address, 1))
}

// Linux's client runs git and SQLite, and keeps its open files, its lock and all its writes when the share's machine dies.
func TestLinuxClient(t *testing.T) {
	requireSuites(t)
	s := newSite(t, 3, 0)
	first, second := s.hosts[0], s.hosts[1]
	first.run("atoll fs create photos")
	for _, h := range s.hosts[:2] {
		h.run("systemctl set-environment LEASE=60")
	}
	s.follow(blocksOf(t, "nfs", failover)...)
	g := s.bootGuest("")
	g.mount("10.0.0.10")
	g.run(`cd /mnt && git init -q repo && cp -r /etc /modules /init repo && ln -s init repo/link && cd repo && git add .`)
	g.run(`git -c user.name=a -c user.email=a@b commit -qm one && git repack -adq && git fsck --strict && [ -z "$(git status --short)" ] && cd ..`)
	g.run(`sqlite3 db 'CREATE TABLE t (n PRIMARY KEY)' && exec 5>>locked && flock 5 && echo before >&5`)
	g.run(`for w in 1 2; do (for i in $(seq 40); do sqlite3 -cmd '.timeout 600000' db "INSERT INTO t VALUES ($w$i)" || echo "$w$i" >>/tmp/failed; done) & done`)
	g.run(`head -c 4000000 /dev/urandom >/tmp/data; { dd bs=4000 count=500; touch /tmp/half; sleep 10; cat; } </tmp/data | cat >unsynced & until [ -e /tmp/half ]; do sleep 1; done`)
	first.powerOff()
	g.run(`echo after >&5 && sync`)
	g.run(`wait; [ ! -e /tmp/failed ] && [ "$(sqlite3 db 'PRAGMA integrity_check; SELECT count(*) FROM t' | xargs)" = 'ok 80' ]`)
	second.fails(`python3 -c 'import fcntl; fcntl.lockf(open("/run/atoll-shares/nfs-photos/files/locked", "a"), fcntl.LOCK_EX | fcntl.LOCK_NB)'`, "BlockingIOError")
	g.run(`echo 3 >/proc/sys/vm/drop_caches && cmp unsynced /tmp/data && [ "$(xargs <locked)" = 'before after' ] && git -C repo fsck --strict`)

	second.run("systemctl unmask rpcbind rpcbind.socket && systemctl start rpcbind && echo PROTOCOLS=3,4 >>/etc/atoll/nfs-photos.conf && systemctl restart atoll-nfs@photos")
	g.run(`mkdir /three && ln -s mount.nfs4 /usr/sbin/mount.nfs && /usr/bin/mount -t nfs -o vers=3,nolock 10.0.0.10:/photos /three`)
	g.run(`cmp /three/unsynced /tmp/data && cp /tmp/data /three/copy && cmp copy /tmp/data`)
}

// Whatever pjdfstest passes through Ganesha on a local directory, it passes on Atoll. PJDFSTEST selects its files, such as "rename/* link/00.t".
func TestPjdfstest(t *testing.T) {
	requireSuites(t)
	pjdfstest := os.Getenv("ATOLL_SUITES") + "/pjdfstest"
	if _, err := os.Stat(pjdfstest + "/pjdfstest"); err != nil {
		t.Fatalf("ATOLL_SUITES must name a folder with pjdfstest, built: %v", err)
	}
	s := newSite(t, 1, 1)
	server, local := s.hosts[0], s.hosts[1]
	server.run("atoll fs create photos && systemctl set-environment LEASE=60")
	s.follow(blocksOf(t, "nfs", otherMachines)...)
	conf := strings.NewReplacer("/run/atoll-shares/nfs-photos/files", "/mnt", "10.0.0.1", "10.0.0.2").Replace(server.run("cat /run/atoll-shares/nfs-photos/ganesha.conf"))
	local.writeFile("/root/ganesha.conf", conf)
	local.run("systemd-run ganesha.nfsd -F -f /root/ganesha.conf -p /run/ganesha.pid -L STDERR")
	g := s.bootGuest(pjdfstest)
	g.mount("10.0.0.1")
	g.limit = 2 * time.Hour
	g.run("mkdir /local && /usr/bin/mount -t nfs4 -o vers=4.1 10.0.0.2:/photos /local")

	// results maps a file and the number of a check to whether that has passed.
	results := func(dir, files string) map[[2]string]bool {
		out := g.run(fmt.Sprintf(`cd /pjdfstest/tests && for f in %s; do echo "file $f"; (cd %s && sh /pjdfstest/tests/$f 2>&1); done`, files, dir))
		passed, file := map[[2]string]bool{}, ""
		for _, m := range regexp.MustCompile(`(?m)^(file|ok|not ok) (\S+)`).FindAllStringSubmatch(out, -1) {
			if m[1] == "file" {
				file = m[2]
			} else {
				passed[[2]string{file, m[2]}] = m[1] == "ok"
			}
		}
		return passed
	}
	onAtoll, again := results("/mnt", cmp.Or(os.Getenv("PJDFSTEST"), "*/*.t")), ""
	var failed [][2]string
	for check, passed := range onAtoll {
		if !passed {
			failed = append(failed, check)
			if !strings.Contains(again, check[0]) {
				again += " " + check[0]
			}
		}
	}
	onLocal := results("/local", again)
	for _, check := range failed {
		if passed, ran := onLocal[check]; passed || !ran {
			t.Errorf("%v fails only on Atoll", check)
		}
	}
	if len(onAtoll) == len(failed) {
		t.Error("no check has passed")
	}
	t.Logf("%d checks, of which %d fail, in:%s", len(onAtoll), len(failed), again)
}
