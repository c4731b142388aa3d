package shares_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/e2e/rig/rigtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	repo = "../.."

	// patience bounds a wait for what must happen eventually.
	patience = 70 * time.Second

	// password is alice's.
	password = "correct-horse"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, check func() error) {
	t.Helper()
	within(t, patience, what, check)
}

func within(t *testing.T, limit time.Duration, what string, check func() error) {
	t.Helper()
	if _, err := rig.Eventually(context.Background(), limit, what, func(context.Context) error { return check() }); err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

func need(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("%s is not installed", name)
		}
	}
}

// site is a bridge with hosts, which have the addresses 10.0.0.1 and so on.
type site struct {
	t         *testing.T
	installed string // "make install" has filled this directory.
	bridge    string // This process has the bridge's namespace.
	hosts     []*host
}

// newSite boots some hosts that form a cluster, and further ones without a server.
func newSite(t *testing.T, servers, others int) *site {
	if os.Getuid() != 0 {
		t.Skip("test hosts need root")
	}
	need(t, "/lib/systemd/systemd", "ganesha.nfsd", "nfs-ls", "smbd", "smbclient", "tgtd", "nft", "qemu-io", "keepalived")
	tiertest.Cluster(t)
	s := &site{t: t, installed: t.TempDir()}
	program, err := rigtest.Program(t.TempDir())
	must(t, err)
	run(t, "env", "DESTDIR="+s.installed, "PREFIX=/usr", "bash", repo+"/scripts/install.sh", program)

	bridge := exec.Command("sleep", "infinity")
	bridge.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	must(t, bridge.Start())
	t.Cleanup(func() {
		_ = bridge.Process.Kill()
		_ = bridge.Wait() // The process was killed.
	})
	s.bridge = fmt.Sprint(bridge.Process.Pid)
	s.ip("link add hub up type bridge")
	for i := range servers + others {
		h := &host{site: s, number: i + 1, disk: t.TempDir()}
		s.hosts = append(s.hosts, h)
		h.boot()
	}
	for _, h := range s.hosts[:servers] {
		setup := fmt.Sprintf("atoll setup --listen 10.0.0.%d", h.number)
		if h.number > 1 {
			setup += " --join 10.0.0.1 --token " + s.hosts[0].run("atoll token create 2>/dev/null")
		}
		h.run(setup)
	}
	return s
}

// ip changes the bridge.
func (s *site) ip(format string, args ...any) {
	run(s.t, append([]string{"nsenter", "--target", s.bridge, "--net", "ip"}, strings.Fields(fmt.Sprintf(format, args...))...)...)
}

// host is a test host.
type host struct {
	*site
	number  int
	disk    string
	systemd *exec.Cmd // systemd is nil while the power is off.
}

func (h *host) pid() string { return fmt.Sprint(h.systemd.Process.Pid) }

func (h *host) boot() {
	t := h.t
	t.Helper()
	log, err := os.Create(filepath.Join(h.disk, "boot.log"))
	must(t, err)
	defer log.Close()
	cmd := exec.Command("bash", "testdata/boot.sh", fmt.Sprint("host", h.number), h.disk, h.installed)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC | syscall.CLONE_NEWCGROUP,
		UseCgroupFD: true, CgroupFD: newCgroup(t), Setsid: true, Pdeathsig: syscall.SIGKILL,
	}
	must(t, cmd.Start())
	h.systemd = cmd
	t.Cleanup(func() {
		if h.systemd != cmd {
			return
		}
		if t.Failed() {
			journal, _ := h.try("journalctl --no-pager --lines 25 --unit atoll; journalctl --no-pager --lines 100 --unit 'atoll-*'")
			t.Logf("the journal of host%d:\n%s", h.number, journal)
		}
		h.powerOff()
	})
	h.ip("link add port%d up master hub type veth peer name eth0 address 02:00:00:00:00:0%[1]d netns %s", h.number, h.pid())
	run(t, "nsenter", "--target", h.pid(), "--net", "sh", "-c", fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0 && ip link set eth0 up", h.number))
	eventually(t, "boot", func() error {
		// Until systemd runs, the host still has the machine's files.
		if name, _ := os.ReadFile("/proc/" + h.pid() + "/comm"); string(name) != "systemd\n" {
			text, _ := os.ReadFile(log.Name())
			return fmt.Errorf("systemd has not started:\n%s", text)
		}
		_, err := h.try("systemctl is-active basic.target")
		return err
	})
}

// powerOff ends the host without a word to its peers.
func (h *host) powerOff() {
	defer func() {
		_ = h.systemd.Process.Kill()
		_ = h.systemd.Wait() // The process was killed.
		h.systemd = nil
	}()
	h.ip("link delete port%d", h.number)
}

// newCgroup makes a cgroup below the test's own, and returns a descriptor of it.
func newCgroup(t *testing.T) int {
	t.Helper()
	mount, _, _ := strings.Cut(run(t, "findmnt", "--noheadings", "--types", "cgroup2", "--output", "TARGET"), "\n")
	own := run(t, "sed", "-n", "s/^0:://p", "/proc/self/cgroup")
	dir, err := os.MkdirTemp(filepath.Join(mount, own), "atoll-shares-")
	must(t, err)
	f, err := os.Open(dir)
	must(t, err)
	t.Cleanup(func() {
		f.Close()
		var groups []string
		must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				groups = append(groups, path)
			}
			return err
		}))
		for _, group := range slices.Backward(groups) {
			eventually(t, "remove a cgroup", func() error { return os.Remove(group) })
		}
	})
	return int(f.Fd())
}

// command returns a script that runs on the host as root. It gets alice's password wherever it asks for one.
func (h *host) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--target", h.pid(), "--mount", "--pid", "--net", "--uts", "--ipc",
		"/usr/bin/env", "-i", "--chdir=/root", "HOME=/root", "PATH=/usr/sbin:/usr/bin", "PASSWD="+password, "bash", "-euo", "pipefail", "-c", script)
	cmd.WaitDelay = time.Second
	return cmd
}

func (h *host) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := h.command(ctx, script)
	cmd.Stdin = strings.NewReader(password + "\n" + password + "\n")
	began := time.Now()
	out, err := cmd.CombinedOutput()
	if took := time.Since(began); took > 2*time.Second {
		h.t.Logf("%v on host%d: %.80s", took.Round(time.Second), h.number, script)
	}
	return strings.TrimSpace(string(out)), err
}

// run runs a script that must succeed.
func (h *host) run(script string) string {
	h.t.Helper()
	out, err := h.try(script)
	if err != nil {
		h.t.Fatalf("host%d: %s: %v\n%s", h.number, script, err, out)
	}
	return out
}

// fails runs a script that must fail, and print these words.
func (h *host) fails(script, words string) {
	h.t.Helper()
	if out, err := h.try(script); err == nil || !strings.Contains(out, words) {
		h.t.Fatalf("host%d: %s: want an error with %q: %v\n%s", h.number, script, words, err, out)
	}
}

// until repeats a script until its output has these words.
func (h *host) until(script, words string) {
	h.t.Helper()
	eventually(h.t, script, func() error {
		out, err := h.try(script)
		if !strings.Contains(out, words) {
			return errors.Join(fmt.Errorf("host%d: no %q in:\n%s", h.number, words, out), err)
		}
		return nil
	})
}

func (h *host) writeFile(name, text string) {
	must(h.t, os.WriteFile("/proc/"+h.pid()+"/root"+name, []byte(text), 0o644))
}
