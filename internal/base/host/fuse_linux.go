package host

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// FUSEDevice is the kernel's device for FUSE.
const FUSEDevice = "/dev/fuse"

// ExplainFUSE returns why this process cannot open the FUSE device at path and what to do about it, or nil if it can.
func ExplainFUSE(path string) error {
	cause, fix := DiagnoseFUSE(path)
	if cause != "" {
		return fmt.Errorf("%s; %s: %w", cause, fix, atoll.ErrUnsupported)
	}
	return nil
}

// DiagnoseFUSE returns the two parts of ExplainFUSE's error, which are empty if there is none.
func DiagnoseFUSE(path string) (cause, fix string) {
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	switch {
	case err == nil:
		_ = unix.Close(fd) // Nothing was written.
		return "", ""
	case errors.Is(err, unix.EACCES):
		return "this user may not open " + path, fmt.Sprintf("as root, run %q", "chmod 666 "+path)
	case errors.Is(err, unix.EPERM):
		return "this container or service may not open " + path, "give it that device"
	}
	return fmt.Sprintf("%s is not available (%v)", path, err), `run "modprobe fuse", or give the container that device`
}
