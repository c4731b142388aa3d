package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/attach"
)

// ownSession makes a helper process outlive this one's terminal.
func ownSession() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

func moveToScope(pid int, volume string) error { return attach.MoveToScope(pid, volume) }

func signalProcess(pid int, sig syscall.Signal) error { return syscall.Kill(pid, sig) }

func mkfsArgs(ctx context.Context, kind string) []string { return attach.MkfsArgs(ctx, kind) }

// withJournalReplayed returns a read-only disk that shows the file system after journal recovery. It mounts an
// overlay once, because the kernel replays no journal on a read-only device.
func withJournalReplayed(ctx context.Context, d attach.Disk, o AttachOptions) (attach.Disk, error) {
	head := make([]byte, min(headBytes, d.Size()))
	if err := d.ReadAt(ctx, head, 0); err != nil || !isXFS(head) && !hasOpenJournal(head) {
		return d, err
	}
	dir, err := os.MkdirTemp(AttachDir(), "journal-")
	if err != nil {
		return nil, fmt.Errorf("create mount point: %w", err)
	}
	defer os.Remove(dir)
	overlay := attach.NewOverlay(d)
	dev, err := makeDevice(ctx, overlay, o)
	if err != nil {
		return nil, err
	}
	options := "ro" // A writable ext4 would start to initialize its tables.
	if isXFS(head) {
		options = "nouuid" // XFS is mounted writable, so that the unmount leaves the log clean.
	}
	if err = RunProgram(ctx, "mount", "-o", options, dev.path, dir); err == nil {
		err = RunProgram(context.WithoutCancel(ctx), "umount", dir)
	}
	if err = errors.Join(err, dev.detach()); err != nil {
		return nil, fmt.Errorf("replay the file system's journal in memory: %w", err)
	}
	overlay.Seal()
	return overlay, nil
}

// These are FIFREEZE and FITHAW from linux/fs.h.
const (
	ioctlFreeze = 0xc0045877
	ioctlThaw   = 0xc0045878
)

func freeze(dir string) (thaw func() error, err error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlSetInt(int(f.Fd()), ioctlFreeze, 0); err != nil {
		kind := atoll.ErrIO
		if errors.Is(err, unix.EBUSY) { // The file system is already frozen.
			kind = atoll.ErrBusy
		}
		return nil, errors.Join(fmt.Errorf("freeze %s: %v: %w", dir, err, kind), f.Close())
	}
	return func() error {
		defer f.Close()
		if err := unix.IoctlSetInt(int(f.Fd()), ioctlThaw, 0); err != nil {
			return fmt.Errorf("thaw %s: %v: %w", dir, err, atoll.ErrIO)
		}
		return nil
	}, nil
}
