//go:build linux

package node

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// A container's end kills all processes in its cgroups and its PID namespace, and removes its
// files. This file takes helpers out of their reach.

// checkHost refuses to start in a container whose helpers would not outlive it.
func (s *Service) checkHost() error {
	if s.o.HostPID == 0 {
		return nil
	}
	host := "/proc/" + strconv.Itoa(s.o.HostPID)
	if s.o.HostPID == os.Getpid() || !sameFile(host+"/ns/pid", "/proc/self/ns/pid") {
		return api.WithHint(fmt.Errorf("process %d is not one of the host that the plugin can reach: %w", s.o.HostPID, atoll.ErrInvalid),
			"the pod needs hostPID: true and a privileged container")
	}
	var same bool
	here, err := os.Stat(s.o.StateDir)
	if err == nil {
		err = s.onHost(func() error {
			there, err := os.Stat(s.o.StateDir)
			same = err == nil && os.SameFile(here, there)
			return nil
		})
	}
	if err == nil && !same {
		return api.WithHint(fmt.Errorf("the state directory %s is not the host's: %w", s.o.StateDir, atoll.ErrInvalid),
			"mount it from the host at the same path, with mountPropagation: Bidirectional")
	}
	return err
}

// checkExecutable refuses a state directory from which the host would run no helper.
func (s *Service) checkExecutable() error {
	var stat unix.Statfs_t
	if err := s.onHost(func() error { return unix.Statfs(s.o.StateDir, &stat) }); err != nil {
		return fmt.Errorf("examine the state directory %s: %w", s.o.StateDir, err)
	}
	if stat.Flags&unix.ST_NOEXEC != 0 {
		return api.WithHint(fmt.Errorf("the state directory %s is on a noexec mount: %w", s.o.StateDir, atoll.ErrInvalid),
			"name one that allows programs to run with --state-dir, or with the chart's driver.stateDir")
	}
	return nil
}

func sameFile(a, b string) bool {
	first, errA := os.Stat(a)
	second, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(first, second)
}

func (s *Service) program() string { return filepath.Join(s.o.StateDir, "atoll") }

func (s *Service) copyOf(variable string) string {
	return filepath.Join(s.o.StateDir, strings.ToLower(variable))
}

// uninstall undoes install.
func (s *Service) uninstall() error {
	err := os.RemoveAll(s.program())
	for variable := range s.o.Files {
		err = errors.Join(err, os.RemoveAll(s.copyOf(variable)))
	}
	return err
}

// install copies this program and the credential to the state directory. Running helpers keep the
// program that they were started from, and read the new credential when they next need one.
func (s *Service) install() error {
	s.o.Env = append(slices.Clone(s.o.Env), "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
	for variable, content := range s.o.Files {
		path := s.copyOf(variable)
		if err := host.WriteFile(path, content); err != nil {
			return err
		}
		s.o.Env = append(s.o.Env, variable+"="+path)
	}
	const self = "/proc/self/exe"
	if old := checksum(s.program()); old != nil && bytes.Equal(old, checksum(self)) {
		return nil // All helpers share the pages of the existing copy.
	}
	program, err := os.Open(self)
	if err != nil {
		return err
	}
	defer program.Close()
	return host.ReplaceFile(s.program(), program, 0o700)
}

// checksum returns the hash of a file, nil if it cannot be read.
func checksum(path string) []byte {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, f); err != nil {
		return nil
	}
	return hash.Sum(nil)
}

// start starts a command in the host's namespaces.
func (s *Service) start(cmd *exec.Cmd) error {
	err := s.onHost(cmd.Start)
	if errors.Is(err, os.ErrPermission) {
		return api.WithHint(err, "the state directory must allow programs to run (no noexec)")
	}
	return err
}

// onHost runs fn on a thread that is in the host's namespaces. The thread exits afterwards.
func (s *Service) onHost(fn func() error) error {
	if s.o.HostPID == 0 {
		return fn()
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == os.Getpid() { // the main thread never ends, and /proc/self shows its namespaces
			defer runtime.UnlockOSThread()
			done <- s.onHost(fn)
		} else if err := enterNamespaces(s.o.HostPID); err != nil {
			done <- err
		} else {
			done <- fn()
		}
	}()
	return <-done
}

// enterNamespaces moves the calling thread to the namespaces of a process.
func enterNamespaces(pid int) error {
	if err := unix.Unshare(unix.CLONE_FS); err != nil { // threads that share a root cannot change it
		return fmt.Errorf("enter the host's namespaces: %w", err)
	}
	for _, kind := range []string{"cgroup", "ipc", "uts", "net", "mnt"} { // mnt is last because it replaces /proc.
		path := fmt.Sprintf("/proc/%d/ns/%s", pid, kind)
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err == nil {
			err = errors.Join(unix.Setns(fd, 0), unix.Close(fd))
		}
		if err != nil {
			return fmt.Errorf("enter the host's namespace %s: %w", path, err)
		}
	}
	return nil
}

// joinCgroups moves this process to the cgroups of another.
func joinCgroups(pid int) error {
	theirs, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		return err
	}
	ours, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	mounts, err := readMounts()
	if err != nil {
		return err
	}
	for _, dir := range cgroupsToJoin(string(theirs), string(ours), mounts) {
		if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte("0"), 0); err != nil { // 0 means this process.
			return err
		}
	}
	return nil
}

// cgroupsToJoin returns the directories of the cgroups in theirs that are not in ours. Both are
// contents of /proc/PID/cgroup. A hierarchy that is not mounted is left out.
func cgroupsToJoin(theirs, ours string, mounts mountTable) (dirs []string) {
	for line := range strings.SplitSeq(theirs, "\n") {
		fields := strings.SplitN(line, ":", 3) // The fields are the number, the controllers and the path.
		if len(fields) != 3 || slices.Contains(strings.Split(ours, "\n"), line) {
			continue
		}
		controller, _, _ := strings.Cut(fields[1], ",")
		for _, m := range mounts {
			unified := controller == "" && m.fsType == "cgroup2"
			hierarchy := unified || m.fsType == "cgroup" && slices.Contains(m.superOptions, controller)
			if below, err := filepath.Rel(m.root, fields[2]); hierarchy && err == nil && filepath.IsLocal(below) && !strings.HasPrefix(m.root, "/..") {
				dirs = append(dirs, filepath.Join(m.dir, below))
				break
			}
		}
	}
	return dirs
}
