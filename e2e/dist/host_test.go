package dist_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// debianSuite is the release of Debian on the test hosts.
const debianSuite = "bookworm"

// debianRoot returns a minimal Debian, which is made once and kept in the user's cache.
func debianRoot(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	root := filepath.Join(cache, "atoll", "debian-"+debianSuite)
	if _, err := os.Stat(root); err != nil {
		partial := fmt.Sprint(root, ".", os.Getpid())
		run(t, "mkdir", "-p", partial)
		run(t, "mmdebstrap", "--quiet", "--variant=apt", "--include=systemd,sudo,e2fsprogs,passwd",
			"--aptopt=Acquire::Check-Valid-Until false", debianSuite, partial)
		run(t, "mv", "-T", partial, root)
	}
	return root
}

// host is a test host. The user alice may use sudo there.
type host struct {
	t        *testing.T
	pid      string // pid identifies the host's systemd.
	powerOff func()
}

// boot starts a test host that has the files of a directory in /packages, and empty disks on
// /mnt/a and /mnt/b.
func boot(t *testing.T, name, packages string) *host {
	t.Helper()
	if os.Getuid() != 0 {
		t.Fatal("test hosts need root")
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "boot.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("bash", "testdata/boot.sh", name, debianRoot(t), t.TempDir(), packages)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC | syscall.CLONE_NEWCGROUP,
		UseCgroupFD: true, CgroupFD: newCgroup(t), Setsid: true, Pdeathsig: syscall.SIGKILL,
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	h := &host{t: t, pid: fmt.Sprint(cmd.Process.Pid)}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait() // The process was killed.
	}()
	h.powerOff = sync.OnceFunc(func() {
		select {
		case <-ended:
			return
		default:
		}
		if t.Failed() {
			journal, _ := h.try("sudo journalctl --no-pager --lines 40")
			t.Logf("the journal of %s:\n%s", name, journal)
		}
		_ = cmd.Process.Kill()
		<-ended
	})
	t.Cleanup(h.powerOff)
	eventually(t, name+" boots", func() error {
		select {
		case <-ended:
			t.Fatalf("%s did not boot:\n%s", name, readFile(t, log.Name()))
		default:
		}
		// Until systemd runs, the host still has the machine's files.
		if readFile(t, "/proc", h.pid, "comm") != "systemd\n" {
			return errors.New("systemd has not started")
		}
		_, err := h.try("sudo systemctl is-active multi-user.target")
		return err
	})
	return h
}

// newCgroup makes a cgroup below the test's own, and returns a descriptor of it.
func newCgroup(t *testing.T) int {
	t.Helper()
	mount, _, _ := strings.Cut(run(t, "findmnt", "--noheadings", "--types", "cgroup2", "--output", "TARGET"), "\n")
	_, own, _ := strings.Cut("\n"+readFile(t, "/proc/self/cgroup"), "\n0::")
	dir, err := os.MkdirTemp(filepath.Join(mount, strings.TrimSpace(own)), "atoll-test-")
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		f.Close()
		var groups []string
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				groups = append(groups, path)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
		for _, group := range slices.Backward(groups) {
			eventually(t, "remove a cgroup", func() error { return os.Remove(group) })
		}
	})
	return int(f.Fd())
}

// connect puts the hosts on a bridge, as 10.0.0.1 and so on.
func connect(t *testing.T, hosts ...*host) {
	t.Helper()
	bridge := exec.Command("sleep", "infinity")
	bridge.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if err := bridge.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = bridge.Process.Kill()
		_ = bridge.Wait()
	})
	ip := func(pid, format string, args ...any) {
		run(t, append([]string{"nsenter", "--target", pid, "--net", "ip"}, strings.Fields(fmt.Sprintf(format, args...))...)...)
	}
	hub := fmt.Sprint(bridge.Process.Pid)
	ip(hub, "link add hub up type bridge")
	for i, h := range hosts {
		ip(hub, "link add port%d up master hub type veth peer name eth0 netns %s", i, h.pid)
		ip(h.pid, "address add 10.0.0.%d/24 dev eth0", i+1)
		ip(h.pid, "link set eth0 up")
	}
}

// try runs a shell script as alice, in /packages.
func (h *host) try(script string) (string, error) {
	return try("", nil, "nsenter", "--target", h.pid, "--mount", "--pid", "--net", "--uts", "--ipc", "--setuid", "1000", "--setgid", "1000",
		"/usr/bin/env", "-i", "--chdir=/packages", "HOME=/home/alice", "PATH=/usr/local/bin:/usr/bin", "timeout", fmt.Sprint(patience.Seconds()),
		"bash", "-euo", "pipefail", "-c", script)
}

// run runs a script that must succeed.
func (h *host) run(script string) string {
	h.t.Helper()
	out, err := h.try(script)
	if err != nil {
		h.t.Fatalf("%s: %v%s", script, err, out)
	}
	return out
}

// fails runs a script that must fail, with these words in its error.
func (h *host) fails(script, cause string) {
	h.t.Helper()
	if out, err := h.try(script); err == nil || !strings.Contains(err.Error(), cause) {
		h.t.Fatalf("%s: want an error with %q: %v\n%s", script, cause, err, out)
	}
}

// until repeats a script until its output has these words.
func (h *host) until(script, words string) {
	h.t.Helper()
	eventually(h.t, script, func() error {
		out, err := h.try(script)
		if !strings.Contains(out, words) {
			return errors.Join(fmt.Errorf("no %q in:\n%s", words, out), err)
		}
		return nil
	})
}
