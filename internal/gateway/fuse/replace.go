package fuse

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// beneath is MOVE_MOUNT_BENEATH of Linux 6.5.
const beneath = 0x200

// UncoveredError is an error of Replace that has removed the old mount and made no new one.
// Pass it to the next try as Options.Uncovered.
type UncoveredError struct {
	err   error
	fence *fence
}

// Error returns the cause and what follows from it.
func (e *UncoveredError) Error() string {
	return e.err.Error() + "; the directory underneath is visible"
}

// Unwrap returns the cause.
func (e *UncoveredError) Unwrap() error { return e.err }

// Replace has mount, such as New, mount on a directory in the place of what Cut or a
// dead server has left there. The new mount is made elsewhere and put beneath the old one, so
// programs never see the directory below; before Linux 6.5 they can for a moment.
func Replace(dir string, o Options, mount func(dir string, o Options) (*Mount, error)) (*Mount, error) {
	if find(dir) == nil {
		if o.Uncovered != nil {
			o.fence = o.Uncovered.fence
		}
		return mount(dir, o)
	}
	if os.Getuid() != 0 { // only root can move a mount
		return clearAndMount(dir, o, mount)
	}
	private, err := os.MkdirTemp("", "atoll-mount-")
	aside := filepath.Join(private, "m")
	if err == nil {
		defer func() { _, _ = os.Remove(aside), os.Remove(private) }() // empty, and in nobody's way
		err = os.Mkdir(aside, 0o700)
	}
	if err != nil { // better that moment than no mount
		return clearAndMount(dir, o, mount)
	}
	o.meant, o.fence = dir, newFence()
	m, err := mount(aside, o)
	if err != nil {
		close(o.fence.ready)
		return nil, err
	}
	if err := o.fence.around(dir, func() error { return swap(aside, dir) }); err != nil {
		return nil, errors.Join(fmt.Errorf("mount %s again: %w", dir, err), m.Abort())
	}
	if stopped := o.fence.processes(); len(stopped) > 0 {
		m.log.Warn("processes may have lost locks; their changes fail until they close their old files", "pids", stopped)
	}
	m.dir = dir
	if m.mirror != nil {
		m.mirror.mu.Lock()
		m.mirror.dir = dir
		m.mirror.mu.Unlock()
	}
	if err := unix.Unmount(aside, unix.MNT_DETACH); err != nil {
		return nil, errors.Join(fmt.Errorf("unmount %s: %w", aside, err), m.Abort())
	}
	return m, nil
}

// clearAndMount removes the old mount before it makes the new one.
func clearAndMount(dir string, o Options, mount func(dir string, o Options) (*Mount, error)) (*Mount, error) {
	o.fence = newFence()
	if err := o.fence.around(dir, func() error { return Clear(dir) }); err != nil {
		return nil, err
	}
	m, err := mount(dir, o)
	if err != nil {
		err = &UncoveredError{err, o.fence}
	}
	return m, err
}

// swap has a mount show on another directory, too, in the place of the one that is there.
func swap(from, dir string) error {
	if old := find(dir); old != nil { // else somebody has unmounted it meanwhile
		_ = cut(dir, old.minor) // for who waits there; as in Clear it goes in any case
		tree, err := unix.OpenTree(unix.AT_FDCWD, from, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		if err == nil {
			err = unix.MoveMount(tree, "", unix.AT_FDCWD, dir, unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_SYMLINKS|beneath)
			_ = unix.Close(tree) // nothing was written to it
		}
		if uerr := unix.Unmount(dir, unix.MNT_DETACH); uerr != nil || err == nil {
			return uerr
		}
	}
	return unix.Mount(from, dir, "", unix.MS_BIND, "")
}

// resolved is a path without its symbolic links, as the kernel lists mounts. What is mounted
// at its end is asked nothing.
func resolved(dir string) string {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return dir
	}
	defer func() { _ = unix.Close(fd) }()
	if path, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd)); err == nil {
		return path
	}
	return dir
}
