package host

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/atoll"
)

// FUSEDevice is the kernel's device for FUSE.
const FUSEDevice = "/dev/fuse"

// ExplainFUSE returns why this process cannot open the FUSE device at path and what to do about it, or nil if it can.
func ExplainFUSE(path string) error {
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	switch {
	case err == nil:
		return unix.Close(fd)
	case errors.Is(err, unix.EACCES):
		return fmt.Errorf("this user may not open %s; as root, run %q: %w", path, "chmod 666 "+path, atoll.ErrUnsupported)
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("this container or service may not open %s; give it that device: %w", path, atoll.ErrUnsupported)
	}
	return fmt.Errorf(`%s is not available (%v); run "modprobe fuse", or give the container that device: %w`, path, err, atoll.ErrUnsupported)
}
