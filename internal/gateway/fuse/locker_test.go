package fuse

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// lockCall is a system call that a process makes on one of its numbered files.
type lockCall struct {
	Op   string
	File int
	Path string
	Cmd  int
	Lock unix.Flock_t
}

type lockResult struct {
	Errno unix.Errno
	Lock  unix.Flock_t
}

// locker is a process of its own, as an owner of POSIX locks has to be.
type locker struct {
	t       *testing.T
	calls   *json.Encoder
	results *json.Decoder
	output  *os.File
}

// runsAsLocker makes the calls of a locker if this process is one. A test that starts lockers calls it first.
func runsAsLocker() bool {
	if os.Getenv("ATOLL_TEST_LOCKER") == "" {
		return false
	}
	files, calls, results := map[int]int{}, json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for c := (lockCall{}); calls.Decode(&c) == nil; {
		var err error
		switch fd, open := files[c.File]; c.Op {
		case "reopen":
			if open {
				_ = unix.Close(fd)
			}
			files[c.File], err = unix.Open(c.Path, unix.O_RDWR|unix.O_CREAT, 0o600)
		case "flock":
			err = unix.Flock(fd, c.Cmd)
		case "fcntl":
			err = unix.FcntlFlock(uintptr(fd), c.Cmd, &c.Lock)
		}
		errno, _ := err.(unix.Errno)
		_ = results.Encode(lockResult{errno, c.Lock})
	}
	return true
}

func startLocker(t *testing.T) *locker {
	cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
	output, stdout, perr := os.Pipe()
	cmd.Env, cmd.Stdout = append(os.Environ(), "ATOLL_TEST_LOCKER=1"), stdout
	stdin, err := cmd.StdinPipe()
	no(t, errors.Join(perr, err, cmd.Start(), stdout.Close()))
	t.Cleanup(func() { _, _, _ = cmd.Process.Kill(), cmd.Wait(), output.Close() })
	return &locker{t, json.NewEncoder(stdin), json.NewDecoder(output), output}
}

func (l *locker) try(c lockCall) (r lockResult, err error) {
	err = errors.Join(l.output.SetReadDeadline(time.Now().Add(time.Minute)), l.calls.Encode(c), l.results.Decode(&r))
	return r, err
}

func (l *locker) call(c lockCall) lockResult {
	l.t.Helper()
	r, err := l.try(c)
	no(l.t, err)
	return r
}
