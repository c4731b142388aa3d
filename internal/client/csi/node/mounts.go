//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// busyTimeout is how long an unmount waits for a short-lived user, such as a probe.
const busyTimeout = 3 * time.Second

// mount is a line of the kernel's mount table.
type mount struct {
	dir, root, fsType, source string
	device                    uint64
	superOptions              []string
}

// mountTable lists mounts in the order in which they were made.
type mountTable []mount

// readMounts accesses no mounted volume, so it works despite dead and hung mounts.
func readMounts() (mountTable, error) {
	list, err := mountinfo.GetMounts(nil)
	if err != nil {
		return nil, fmt.Errorf("read the mount table: %w", err)
	}
	return newMountTable(list), nil
}

func newMountTable(list []*mountinfo.Info) (table mountTable) {
	for _, m := range list {
		table = append(table, mount{
			dir: m.Mountpoint, root: m.Root, device: unix.Mkdev(uint32(m.Major), uint32(m.Minor)),
			fsType: m.FSType, source: m.Source, superOptions: strings.Split(m.VFSOptions, ","),
		})
	}
	return table
}

// at returns the latest mount on a path, nil if there is none.
func (t mountTable) at(path string) *mount {
	for i := range slices.Backward(t) {
		if t[i].dir == path {
			return &t[i]
		}
	}
	return nil
}

// canonical returns a path as the mount table shows it. It does not look at the last element,
// which may be a dead mount.
func canonical(path string) string {
	path = filepath.Clean(path)
	if parent, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
		return filepath.Join(parent, filepath.Base(path))
	}
	return path
}

// isOn reports whether m, which may be nil, is a mount of the volume's file system.
func (v *volume) isOn(m *mount) bool {
	switch {
	case m == nil || m.root != "/":
		return false
	case v.shared():
		return fuse.IsType(m.fsType) && m.source == v.Name
	}
	return v.DeviceID != 0 && m.device == v.DeviceID
}

// parseFlags splits options of mount(8) into flags of mount(2) and the file system's own options.
// Like Atoll's other mounts, these are nosuid and nodev unless an option says otherwise.
func parseFlags(options []string) (flags uintptr, own []string) {
	const atime = unix.MS_NOATIME | unix.MS_RELATIME | unix.MS_STRICTATIME
	known := map[string]struct{ set, clear uintptr }{
		"defaults": {}, "_netdev": {}, "rw": {}, "ro": {set: unix.MS_RDONLY},
		"nosuid": {set: unix.MS_NOSUID}, "suid": {clear: unix.MS_NOSUID},
		"nodev": {set: unix.MS_NODEV}, "dev": {clear: unix.MS_NODEV},
		"noexec": {set: unix.MS_NOEXEC}, "exec": {clear: unix.MS_NOEXEC},
		"sync": {set: unix.MS_SYNCHRONOUS}, "async": {clear: unix.MS_SYNCHRONOUS},
		"nodiratime": {set: unix.MS_NODIRATIME}, "diratime": {clear: unix.MS_NODIRATIME},
		"lazytime": {set: unix.MS_LAZYTIME}, "nolazytime": {clear: unix.MS_LAZYTIME},
		"noatime": {unix.MS_NOATIME, atime}, "relatime": {unix.MS_RELATIME, atime}, "strictatime": {unix.MS_STRICTATIME, atime},
		"atime": {clear: unix.MS_NOATIME}, "dirsync": {set: unix.MS_DIRSYNC}, "nosymfollow": {set: unix.MS_NOSYMFOLLOW},
	}
	flags = unix.MS_NOSUID | unix.MS_NODEV
	for _, option := range options {
		if change, ok := known[option]; ok {
			flags = flags&^change.clear | change.set
		} else {
			own = append(own, option)
		}
	}
	return flags, own
}

// bind mounts source on target too, with the flags of its mount, and read-only if asked.
func bind(source, target string, readOnly bool) error {
	if readOnly {
		// A mount propagates to the host with the flags that it has then. A later remount does not.
		tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		if err == nil {
			defer unix.Close(tree)
			err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
		}
		if err == nil {
			err = unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH)
		}
		return err
	}
	return unix.Mount(source, target, "", unix.MS_BIND, "")
}

// unmount removes the mounts on a path, if there are any. It returns ErrBusy if they are in use.
func unmount(ctx context.Context, path string, flags int) error {
	for limit := time.Now().Add(busyTimeout); ; {
		mounts, err := readMounts()
		if err != nil || mounts.at(path) == nil {
			return err
		}
		switch err := unix.Unmount(path, flags|unix.UMOUNT_NOFOLLOW); {
		case err == nil:
		case !errors.Is(err, unix.EBUSY):
			return fmt.Errorf("unmount %s: %w", path, err)
		case time.Now().After(limit) || retry.Sleep(ctx, 20*time.Millisecond) != nil:
			return fmt.Errorf("unmount %s: it is in use: %w", path, atoll.ErrBusy)
		}
	}
}
