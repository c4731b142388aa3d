package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// headBytes is how much of a device is read to identify its contents.
const headBytes = 8 << 10

func isXFS(head []byte) bool { return bytes.HasPrefix(head, []byte("XFSB")) }

// hasOpenJournal reports whether head is that of ext3 or ext4 with the flag needs_recovery.
func hasOpenJournal(head []byte) bool {
	const magic, incompatible, needsRecovery = 1024 + 0x38, 1024 + 0x60, 4
	return len(head) > incompatible && string(head[magic:magic+2]) == "\x53\xef" && head[incompatible]&needsRecovery != 0
}

// mountOptions returns the options for the file system on a device. Versions and clones of XFS
// have their origin's UUID, for which the kernel would refuse them.
func mountOptions(device string, readOnly bool) (options []string, err error) {
	f, err := os.Open(device)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	head := make([]byte, 512)
	if _, err := io.ReadFull(f, head); err != nil {
		return nil, fmt.Errorf("read %s: %w", device, err)
	}
	options = []string{"-o", "_netdev"} // At a shutdown, systemd then unmounts it before the network stops.
	if isXFS(head) {
		options = append(options, "-o", "nouuid")
	}
	if readOnly {
		options = append(options, "-o", "ro")
	}
	return options, nil
}

// deviceMount is a writable file system on a device or on one of its partitions.
type deviceMount struct{ source, dir, kind string }

// mountsOf returns a volume's device on this machine and one mount of each file system on it.
func mountsOf(volume string) (at Attachment, list []deviceMount, err error) {
	if at, err = ReadAttachment(volume); err != nil {
		return at, nil, err
	}
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return at, nil, err
	}
	for _, m := range mounts {
		onDevice := m.Source == at.Device || strings.HasPrefix(m.Source, at.Device+"p")
		writable := strings.HasPrefix(m.Options, "rw") && strings.HasPrefix(m.VFSOptions, "rw")
		if onDevice && writable && !slices.ContainsFunc(list, func(other deviceMount) bool { return other.source == m.Source }) {
			list = append(list, deviceMount{m.Source, m.Mountpoint, m.FSType})
		}
	}
	if len(list) == 0 || !Alive(at.PID) {
		return at, nil, fmt.Errorf("volume %s is not mounted writable here: %w", volume, atoll.ErrNotExist)
	}
	return at, list, nil
}

// mayBeMounted reports false only if dir is known not to be a mount point.
func mayBeMounted(dir string) bool {
	mounted, err := mountinfo.Mounted(dir)
	return mounted || err != nil
}

// growCommand returns the command that grows the file system of a volume that is mounted here.
func growCommand(volume string) (device string, command []string, err error) {
	at, list, err := mountsOf(volume)
	if err != nil {
		return "", nil, api.WithHint(err, "--grow-fs needs root, on the machine that has the volume mounted")
	}
	switch m := list[0]; {
	case m.source != at.Device:
		return "", nil, fmt.Errorf("--grow-fs does not grow partitions, such as %s: %w", m.source, atoll.ErrUnsupported)
	case m.kind == "ext4" || m.kind == "ext3":
		return at.Device, []string{"resize2fs", at.Device}, nil
	case m.kind == "xfs":
		return at.Device, []string{"xfs_growfs", m.dir}, nil
	default:
		return "", nil, fmt.Errorf("--grow-fs grows ext4 and XFS, not %s: %w", m.kind, atoll.ErrUnsupported)
	}
}

// growFilesystem waits until a device has its new size, and runs the command.
func (a *App) growFilesystem(ctx context.Context, device string, size int64, command []string) error {
	for limit := time.After(a.Timeout); ; {
		sectors, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(device), "size"))
		if err != nil {
			return fmt.Errorf("read the size of %s: %w", device, err)
		}
		if strings.TrimSpace(string(sectors)) == strconv.FormatInt(size/512, 10) {
			return RunProgram(ctx, command[0], command[1:]...)
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-limit:
			return api.WithHint(fmt.Errorf("the volume has grown, but %s has not: %w", device, atoll.ErrTimeout), "attach it again, and repeat this command")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
