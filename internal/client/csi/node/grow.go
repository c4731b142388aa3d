//go:build linux

package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unsafe"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// NodeExpandVolume implements spec.NodeServer.
func (s *Service) NodeExpandVolume(ctx context.Context, r *spec.NodeExpandVolumeRequest) (*spec.NodeExpandVolumeResponse, error) {
	if r.VolumeId == "" || r.VolumePath == "" {
		return nil, driver.Invalid("the volume ID or the volume path is missing")
	}
	var size int64
	err := s.exclusively(ctx, r.VolumeId, func() error {
		v, err := s.loadAt(r.VolumeId, r.VolumePath)
		if err != nil || v.shared() { // a file system follows its quota
			return err
		}
		size, err = s.expand(ctx, v, r.CapacityRange.GetRequiredBytes())
		return err
	})
	if err != nil {
		return nil, err
	}
	return &spec.NodeExpandVolumeResponse{CapacityBytes: size}, nil
}

// expand waits until the helper has given the device the volume's size, and grows what is on it.
func (s *Service) expand(ctx context.Context, v *volume, required int64) (size int64, err error) {
	if works, err := s.works(ctx, v); err != nil {
		return 0, err
	} else if !works {
		return 0, refuse("the device of volume %s has failed", v.ID)
	}
	described, err := s.describe(ctx, v)
	if err != nil {
		return 0, err
	}
	if described.SizeBytes < required {
		return 0, status.Errorf(codes.OutOfRange, "volume %s has %d bytes, not %d; the controller must expand it first", v.ID, described.SizeBytes, required)
	}
	for {
		if size, err = deviceSize(v.Device); err != nil || size >= described.SizeBytes {
			break
		}
		if err = retry.Sleep(ctx, 10*time.Millisecond); err != nil {
			break
		}
	}
	switch {
	case err != nil:
		return 0, err
	case v.Access.Block:
		return size, v.resizeReadOnlyDevice()
	case v.Access.ReadOnly:
		return size, nil // its file system grows when it is next staged for writing
	}
	return size, v.growMounted(ctx)
}

func deviceSize(device string) (int64, error) {
	text, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(device), "size"))
	if err != nil {
		return 0, fmt.Errorf("read the size of %s: %w", device, err)
	}
	sectors, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return sectors * 512, err
}

// mayResizeMountedExt4 reports whether this process has CAP_SYS_RESOURCE, which some sandboxes
// withhold even from privileged containers.
func mayResizeMountedExt4() bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err == nil && sets[0].Effective&(1<<unix.CAP_SYS_RESOURCE) != 0
}

// measure returns the type of the device's file system, and the block count to grow it to, or 0 if it fills the
// device.
func (v *volume) measure() (fsType string, blocks uint64, head []byte, err error) {
	size, err := deviceSize(v.Device)
	if err != nil {
		return "", 0, nil, err
	}
	if head, err = readHead(v.Device); err != nil {
		return "", 0, nil, err
	}
	has, blockBytes := geometry(head)
	if blockBytes != 0 && uint64(size)/blockBytes > has {
		blocks = uint64(size) / blockBytes
	}
	return identify(head), blocks, head, nil
}

// geometry reads the size of a file system from its superblock. The superblock of a mounted XFS may be stale.
func geometry(head []byte) (blocks, blockBytes uint64) {
	if identify(head) == driver.XFS {
		return binary.BigEndian.Uint64(head[8:]), uint64(binary.BigEndian.Uint32(head[4:]))
	}
	const blocksLow, logBlockSize, incompatible, blocksHigh, has64Bits = 0x4, 0x18, 0x60, 0x150, 0x80
	field := func(offset int) uint64 { return uint64(binary.LittleEndian.Uint32(head[1024+offset:])) }
	blocks = field(blocksLow)
	if field(incompatible)&has64Bits != 0 {
		blocks |= field(blocksHigh) << 32
	}
	return blocks, 1024 << field(logBlockSize)
}

func (v *volume) growMounted(ctx context.Context) error {
	fsType, blocks, head, err := v.measure()
	switch {
	case err != nil || blocks == 0:
		return err
	case fsType == driver.XFS:
		const maxInodePercent = 127 // This is the offset of sb_imax_pct.
		return v.growXFS(blocks, head[maxInodePercent])
	}
	err = run(ctx, "resize2fs", v.Device)
	if err != nil && !mayResizeMountedExt4() {
		return refuse("without CAP_SYS_RESOURCE, ext4 grows only when the volume is next staged: %v", err)
	}
	return err
}

// growXFS is the ioctl XFS_IOC_FSGROWFSDATA. It does nothing if the size is right already.
func (v *volume) growXFS(blocks uint64, maxInodePercent uint8) error {
	root, err := v.openRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	const growData = 0x4010586e
	request := struct {
		blocks          uint64
		maxInodePercent uint32
		_               uint32
	}{blocks: blocks, maxInodePercent: uint32(maxInodePercent)}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, root.Fd(), growData, uintptr(unsafe.Pointer(&request))); errno != 0 {
		return fmt.Errorf("grow XFS to %d blocks: %w", blocks, errno)
	}
	return nil
}

// growUnmountedExt4 has no journal's protection, so a version keeps the file system until it has grown.
func (s *Service) growUnmountedExt4(ctx context.Context, v *volume) error {
	if _, blocks, _, err := v.measure(); err != nil || blocks == 0 {
		return err
	}
	const corrected = 1 // This is an exit status of e2fsck.
	var exit *exec.ExitError
	if err := run(ctx, "e2fsck", "-f", "-p", v.Device); err != nil && (!errors.As(err, &exit) || exit.ExitCode() != corrected) {
		return err
	}
	return s.withVersion(ctx, v, func() error { return run(ctx, "resize2fs", v.Device) })
}

// withVersion runs grow, and leaves a version of the state before it unless it succeeds.
func (s *Service) withVersion(ctx context.Context, v *volume, grow func() error) error {
	const callTimeout = time.Minute
	versions, name := s.o.Cluster.API.Versions, "before-growth-"+time.Now().UTC().Format("2006-01-02-150405")
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if _, err := versions.CreateVersion(call, &atollv1.CreateVersionRequest{Media: []string{v.Name}, Name: name, Memo: "ext4 before it grew"}); err != nil {
		return fmt.Errorf("take a version first: %w", err)
	}
	if err := grow(); err != nil {
		return fmt.Errorf("%w; the version %s has its earlier state", err, name)
	}
	call, cancel = context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if _, err := versions.DeleteVersion(call, &atollv1.DeleteVersionRequest{Name: v.Name + "@" + name}); err != nil {
		s.o.Log.Warn("version not deleted after growth", "volume", v.ID, "name", v.Name, "kept", name, "err", err)
	}
	return nil
}

// openRoot opens the staging path if the device is mounted there. Otherwise an ioctl would reach
// the node's own file system.
func (v *volume) openRoot() (*os.File, error) {
	root, err := os.Open(v.Staging)
	if err != nil {
		return nil, err
	}
	var stat unix.Stat_t
	if err := unix.Fstat(int(root.Fd()), &stat); err != nil || stat.Dev != v.DeviceID {
		return nil, errors.Join(fmt.Errorf("volume %s is not mounted at %s: %w", v.ID, v.Staging, atoll.ErrUnavailable), err, root.Close())
	}
	return root, nil
}
