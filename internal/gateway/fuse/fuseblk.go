package fuse

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Linux notifies a mount of the type fuse neither of umount(2) nor of sync(2) and syncfs(2). It notifies one of the type
// fuseblk, and waits for the answer: DESTROY always, and SYNCFS from 6.18 on. That type needs root and a block device,
// which the kernel never reads. So each such mount has an empty loop device, which ends with it.

const (
	// blockType is what the kernel calls these mounts.
	blockType = "fuseblk.atoll"
	// minorBits is the size of the minor device number in the number of a connection, which has the major above it.
	minorBits = 20
	// loopAttempts bounds how often another process may take a free loop device first.
	loopAttempts = 20
)

// IsType reports whether a type in the mount table is that of a file system of Atoll.
func IsType(kind string) bool { return kind == kernelType || kind == blockType }

// hasBlockDevice reports whether the connection of a number has the type fuseblk.
func hasBlockDevice(connection int) bool { return connection>>minorBits != 0 }

// deviceNumber returns what stat reports for the files of a connection.
func deviceNumber(connection int) uint64 {
	return unix.Mkdev(uint32(connection>>minorBits), uint32(connection&(1<<minorBits-1)))
}

// backingDeviceName returns the name of a connection in /sys/class/bdi.
func backingDeviceName(connection int) string {
	dev := deviceNumber(connection)
	name := fmt.Sprintf("%d:%d", unix.Major(dev), unix.Minor(dev))
	if hasBlockDevice(connection) {
		name += "-fuseblk"
	}
	return name
}

// wantsBlockDevice is false for a version, which never changes, and for an NFS export. NFS-Ganesha's file handles
// contain the major device number, which must be the same on all machines, and NFS clients commit their own writes.
func wantsBlockDevice(o Options) bool {
	version := o.ReadOnly && strings.Contains(o.Name, "@")
	return !version && o.Flags&FlagNFSExport == 0
}

// ownNamespace opens this process's mount namespace until the process ends. Every process that has the device of a
// fuseblk mount needs that. The last one in a namespace would otherwise unmount before it has closed the device, and
// wait for its own answer to DESTROY, beyond the reach of signals.
var ownNamespace = sync.OnceValues(func() (*os.File, error) { return os.Open("/proc/self/ns/mnt") })

// mountBlock is mount(2) for blockType. The mount table shows name as the source.
func mountBlock(name, dir string, flags uintptr, data string) error {
	if !filepath.IsLocal(name) {
		return fmt.Errorf("name %q is no relative path: %w", name, atoll.ErrInvalid)
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if _, err := ownNamespace(); err != nil {
		return err
	}
	loop, err := openEmptyLoop()
	if err != nil {
		return err
	}
	defer loop.Close()
	// The source must be a path of the device. As a relative one, it can be any name.
	return inScratchDirectory(func() error {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.Symlink(loop.Name(), name)); err != nil {
			return err
		}
		return unix.Mount(name, dir, blockType, flags, fmt.Sprintf("%s,blksize=%d", data, os.Getpagesize()))
	})
}

// openEmptyLoop sets up a loop device of no size, which ends with its last user.
func openEmptyLoop() (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	empty, err := unix.MemfdCreate("atoll-mount", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create the file of a loop device: %w", err)
	}
	defer unix.Close(empty)
	config := unix.LoopConfig{Fd: uint32(empty), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for range loopAttempts {
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, fmt.Errorf("find a free loop device: %w", err)
		}
		loop, err := os.OpenFile(fmt.Sprint("/dev/loop", n), os.O_RDWR, 0)
		if errors.Is(err, unix.ENXIO) { // The device's last user is still removing it.
			continue
		} else if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return loop, nil
		}
		if err = errors.Join(err, loop.Close()); !errors.Is(err, unix.EBUSY) {
			return nil, fmt.Errorf("set up %s: %w", loop.Name(), err)
		}
	}
	return nil, fmt.Errorf("no loop device is free: %w", atoll.ErrBusy)
}

// inScratchDirectory calls fn on a thread whose working directory is an empty tmpfs that is mounted nowhere.
func inScratchDirectory(fn func() error) error {
	config, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return fmt.Errorf("create a tmpfs: %w", err)
	}
	defer unix.Close(config)
	scratch := -1
	if err = unix.FsconfigCreate(config); err == nil {
		scratch, err = unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
	}
	if err != nil {
		return fmt.Errorf("create a tmpfs: %w", err)
	}
	defer unix.Close(scratch)
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // The thread ends with this goroutine.
		err := unix.Unshare(unix.CLONE_FS)
		if err == nil {
			err = unix.Fchdir(scratch)
		}
		if err == nil {
			err = fn()
		}
		result <- err
	}()
	return <-result
}
