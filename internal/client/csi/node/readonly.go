//go:build linux

package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A read-only bind mount of a device node does not keep anybody from writing to the device. So a block volume is
// published read-only through a read-only loop device on it. The loop device is found by its label, which needs no
// record.

func (v *volume) loopLabel() string { return "atoll-csi-" + v.ID }

// withReadOnlyDevice calls fn with the volume's read-only device, if it has one.
func (v *volume) withReadOnlyDevice(fn func(*os.File) error) error {
	if !v.Access.Block || v.Device == "" {
		return nil
	}
	loops, _ := filepath.Glob("/sys/block/loop*/loop/backing_file") // the pattern is valid
	for _, path := range loops {
		if backing, _ := os.ReadFile(path); filepath.Base(string(backing)) != filepath.Base(v.Device)+"\n" {
			continue
		}
		loop, err := os.Open("/dev/" + filepath.Base(filepath.Dir(filepath.Dir(path))))
		if err != nil {
			return err
		}
		if info, err := unix.IoctlLoopGetStatus64(int(loop.Fd())); err == nil && unix.ByteSliceToString(info.File_name[:]) == v.loopLabel() {
			return errors.Join(fn(loop), loop.Close())
		}
		_ = loop.Close() // The device was only read.
	}
	return nil
}

// readOnlyDevice returns the path of the volume's read-only device, and makes it if need be.
func (v *volume) readOnlyDevice() (path string, err error) {
	if err := v.withReadOnlyDevice(func(loop *os.File) error { path = loop.Name(); return nil }); err != nil || path != "" {
		return path, err
	}
	backing, err := os.Open(v.Device)
	if err != nil {
		return "", err
	}
	defer backing.Close()
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return "", err
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(backing.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_READ_ONLY | unix.LO_FLAGS_DIRECT_IO}}
	copy(config.Info.File_name[:], v.loopLabel())
	for range 100 { // another process may take the number first
		number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return "", fmt.Errorf("find a free loop device: %w", err)
		}
		loop, err := os.Open(fmt.Sprint("/dev/loop", number))
		if err != nil {
			return "", err
		}
		if err = errors.Join(unix.IoctlLoopConfigure(int(loop.Fd()), &config), loop.Close()); !errors.Is(err, unix.EBUSY) {
			return loop.Name(), err
		}
	}
	return "", fmt.Errorf("find a free loop device: %w", atoll.ErrBusy)
}

func (v *volume) resizeReadOnlyDevice() error {
	return v.withReadOnlyDevice(func(loop *os.File) error { return unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_SET_CAPACITY, 0) })
}

// removeReadOnlyDevice has the kernel remove the device as soon as its last user closes it.
func (v *volume) removeReadOnlyDevice() error {
	return v.withReadOnlyDevice(func(loop *os.File) error { return unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_CLR_FD, 0) })
}
