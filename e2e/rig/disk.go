package rig

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Model says how long a disk takes. The disk serves one request at a time, in the order of arrival.
type Model struct {
	BytesPerSecond int64
	Seek           time.Duration // A request takes this much longer unless it closely follows the last.
	Flush          time.Duration
}

// SSD is a consumer's SATA SSD.
func SSD() Model { return Model{BytesPerSecond: 400e6, Flush: 5 * time.Millisecond} }

// HardDisk is a disk of 7,200 rpm.
func HardDisk() Model {
	return Model{BytesPerSecond: 150e6, Seek: 6500 * time.Microsecond, Flush: 8 * time.Millisecond}
}

// Disk is a modelled disk. It lies in memory that is shared with the process that serves it,
// so it holds no pointers.
type Disk struct {
	ReadBytes, WrittenBytes, Flushes, Seeks, Stalls atomic.Int64

	model Model
	size  int64
	stall atomic.Int64 // The next request takes this many nanoseconds longer.
	fast  atomic.Bool
}

// NewDisk mounts an empty ext4 on a modelled disk at dir, until the world ends.
// The program must call ServeDisk when it starts.
func NewDisk(dir string, model Model, size int64) (*Disk, error) {
	if _, inside := Inside(); !inside {
		return nil, fmt.Errorf("make disk %s: not inside a world", dir)
	}
	image := dir + ".image"
	d, err := startDisk(image, model, size)
	if err != nil {
		return nil, fmt.Errorf("make disk %s: %w", dir, err)
	}
	d.SetFast(true)
	defer d.SetFast(false)
	if err := mountExt4(image, dir); err != nil {
		return nil, fmt.Errorf("make disk %s: %w", dir, err)
	}
	return d, nil
}

// Stall makes the disk stand still for a while at its next request.
func (d *Disk) Stall(length time.Duration) { d.stall.Store(int64(length)) }

// SetFast turns the model's delays off or on again, to shorten a set-up.
func (d *Disk) SetFast(fast bool) { d.fast.Store(fast) }

// mapDisk maps the Disk that a file holds.
func mapDisk(fd int) (*Disk, error) {
	const size = int(unsafe.Sizeof(Disk{}))
	if err := unix.Ftruncate(fd, int64(size)); err != nil {
		return nil, err
	}
	memory, err := unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	return (*Disk)(unsafe.Pointer(&memory[0])), nil
}

// startDisk mounts a FUSE file at image, and starts the process that serves it.
//
// A process that is killed while it waits for its own FUSE file never ends. So the server is a
// process that does nothing else. It has its own mount namespace, since the last process to
// leave the world's namespace unmounts the ext4 and waits for the disk.
func startDisk(image string, model Model, size int64) (*Disk, error) {
	shared, err := os.Create(image) // The mount hides this file.
	if err != nil {
		return nil, err
	}
	defer shared.Close()
	d, err := mapDisk(int(shared.Fd()))
	if err != nil {
		return nil, fmt.Errorf("map counters: %w", err)
	}
	d.model, d.size = model, size
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/fuse: %w", err)
	}
	connection := os.NewFile(uintptr(fd), "/dev/fuse")
	defer connection.Close()
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0", fd, unix.S_IFREG)
	if err := unix.Mount("rig", image, "fuse", 0, options); err != nil {
		return nil, fmt.Errorf("mount FUSE: %w", err)
	}
	server := exec.Command("/proc/self/exe")
	server.Env, server.Stderr = []string{diskEnv + "=1"}, os.Stderr
	server.ExtraFiles = []*os.File{connection, shared}
	server.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS}
	return d, server.Start()
}

func mountExt4(image, dir string) error {
	loop, err := attachLoop(image)
	if err != nil {
		return fmt.Errorf("attach a loop device: %w", err)
	}
	defer loop.Close()
	mkfs := exec.Command("mkfs.ext4", "-q", "-m", "0", "-N", "65536", "-E", "nodiscard,lazy_journal_init=1", loop.Name())
	if err := errors.Join(output(mkfs), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	if err := unix.Mount(loop.Name(), dir, "ext4", 0, "noinit_itable"); err != nil {
		return fmt.Errorf("mount %s: %w", loop.Name(), err)
	}
	return os.Remove(filepath.Join(dir, "lost+found"))
}

// attachLoop returns a loop device on image, which the kernel detaches after its last use.
func attachLoop(image string) (*os.File, error) {
	fd, err := unix.Open(image, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(fd), Size: blockBytes}
	config.Info.Flags = unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO
	for range 100 { // Another process may take the device first.
		number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, err
		}
		loop, err := os.OpenFile(fmt.Sprint("/dev/loop", number), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		err = unix.IoctlLoopConfigure(int(loop.Fd()), &config)
		if err == nil {
			return loop, nil
		}
		loop.Close()
		if !errors.Is(err, unix.EBUSY) {
			return nil, err
		}
		<-time.After(10 * time.Millisecond)
	}
	return nil, unix.EBUSY
}
