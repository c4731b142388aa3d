//go:build linux

package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// helperPoll is how often the plugin checks whether a helper has started or ended.
	helperPoll = 5 * time.Millisecond
	// killTimeout is how long a killed helper may take to end.
	killTimeout = 30 * time.Second
)

// command returns the helper process for a job.
func (s *Service) command(job Job) *exec.Cmd {
	job.HostPID = s.o.HostPID
	if job.HostPID != 0 {
		conf, _ := os.ReadFile("/etc/resolv.conf") // Without this file, the helper uses the host's.
		job.NameServers = nameServers(string(conf))
	}
	arg, _ := json.Marshal(job) // Encoding a Job cannot fail.
	return &exec.Cmd{
		Path: s.program(), Args: slices.Concat([]string{"atoll"}, s.o.HelperArgs, []string{string(arg)}),
		Env: slices.Clone(s.o.Env), Dir: "/", SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
}

// startHelper starts a volume's helper and returns its first line of output. The helper writes to files, since a pipe
// would break when the plugin exits.
func (s *Service) startHelper(ctx context.Context, v *volume, job Job) ([]byte, error) {
	job.Name, job.VolumeID, job.NodeID, job.Lock = v.Name, v.ID, s.o.NodeID, v.file(lockFile)
	job.Cluster = s.o.Cluster.API.Learned()
	output, err := os.Create(v.file(outputFile))
	if err != nil {
		return nil, err
	}
	defer output.Close()
	log, err := os.Create(v.file(logFile))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := s.command(job)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Env, "ATOLL_RUNTIME_DIR="+v.file(runtimeDir)), output, log
	if err := s.start(cmd); err != nil {
		return nil, fmt.Errorf("start the helper: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }() // This waits until the volume is unstaged or the plugin exits.
	for {
		if line, _ := os.ReadFile(output.Name()); bytes.HasSuffix(line, []byte("\n")) {
			return line, nil
		}
		select {
		case err := <-ended:
			text, _ := os.ReadFile(log.Name())
			return nil, helperError(string(text), err)
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), cmd.Process.Kill()) // The helper may not hold its lock yet.
		case <-time.After(helperPoll):
		}
	}
}

// helperError returns the error that a helper has printed as its last line, with its kind.
func helperError(log string, ended error) error {
	log = strings.TrimSpace(log)
	line := log[strings.LastIndexByte(log, '\n')+1:]
	var last struct {
		Error struct{ Code, Message string }
	}
	if json.Unmarshal([]byte(line), &last) != nil || last.Error.Message == "" {
		return fmt.Errorf("the helper has ended (%v): %.1000s: %w", ended, line, atoll.ErrUnavailable)
	}
	kind := api.KindByName(last.Error.Code)
	if kind == nil {
		return errors.New(last.Error.Message)
	}
	return fmt.Errorf("%s: %w", strings.TrimSuffix(last.Error.Message, ": "+kind.Error()), kind)
}

// helper returns the process ID of the volume's helper. It asks the kernel who holds the volume's lock, so a reused
// process ID cannot mislead. The ID is 0 for a helper that is outside the plugin's PID namespace. If the check fails,
// the helper counts as alive.
func (v *volume) helper() (pid int, alive bool) {
	f, err := os.Open(v.file(lockFile))
	if err != nil {
		return 0, !errors.Is(err, os.ErrNotExist)
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock) != nil {
		return 0, true
	}
	return int(lock.Pid), lock.Type != unix.F_UNLCK
}

func (v *volume) helperAlive() bool {
	_, alive := v.helper()
	return alive
}

func (v *volume) signalHelper(signal syscall.Signal) {
	if pid, alive := v.helper(); alive && pid > 0 {
		_ = unix.Kill(pid, signal) // The helper may have exited.
	}
}

// stopHelper asks the helper to flush and end, and waits for that. A helper whose device is in
// use declines, so it is asked again.
func (v *volume) stopHelper(ctx context.Context) error {
	for asked := (time.Time{}); v.helperAlive(); {
		if time.Since(asked) > 5*time.Second && !v.shared() { // A file system's helper exits with its mount.
			asked = time.Now()
			v.signalHelper(unix.SIGTERM)
		}
		if err := retry.Sleep(ctx, helperPoll); err != nil {
			return fmt.Errorf("wait for the helper of volume %s, which is in use or waits for the cluster: %w", v.ID, err)
		}
	}
	return nil
}

// killHelper ends the helper immediately. Whatever waits for its device or mount fails, and what was not flushed is
// lost.
func (v *volume) killHelper() {
	v.signalHelper(unix.SIGKILL)
	// A process cannot end while one of its threads waits for the FUSE mount that it serves itself.
	mounts, _ := readMounts() // After an error, the wait for the helper's exit reports any problem.
	for _, m := range mounts {
		if strings.HasPrefix(m.dir, v.dir+"/") {
			_ = unix.Unmount(m.dir, unix.MNT_FORCE|unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		}
	}
	if v.shared() && v.isOn(mounts.at(v.Staging)) {
		_ = unix.Unmount(v.Staging, unix.MNT_FORCE|unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	}
}
