//go:build linux

package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// NodeStageVolume implements spec.NodeServer.
func (s *Service) NodeStageVolume(ctx context.Context, r *spec.NodeStageVolumeRequest) (*spec.NodeStageVolumeResponse, error) {
	if err := requirePath(r.VolumeId, "staging path", r.StagingTargetPath); err != nil {
		return nil, err
	}
	if r.VolumeCapability == nil {
		return nil, driver.Invalid("the volume capability is missing")
	}
	return &spec.NodeStageVolumeResponse{}, s.exclusively(ctx, r.VolumeId, func() error {
		v := &volume{dir: s.volumeDir(r.VolumeId), ID: r.VolumeId, Staging: canonical(r.StagingTargetPath), Access: accessOf(r.VolumeCapability)}
		old, err := s.load(v.ID)
		if err != nil {
			return err
		}
		if old != nil {
			switch works, err := s.works(ctx, old); {
			case err != nil:
				return err
			case works && old.Staging != v.Staging:
				return refuse("volume %s is staged at %s already", v.ID, old.Staging)
			case works && !old.Access.equal(v.Access):
				return fmt.Errorf("volume %s is staged with another capability: %w", v.ID, atoll.ErrExist)
			case works:
				return nil
			}
		}
		return s.restage(ctx, old, v, r.VolumeCapability)
	})
}

// accessOf returns the access that a capability asks for.
func accessOf(c *spec.VolumeCapability) access {
	a := access{Block: c.GetBlock() != nil, FSType: c.GetMount().GetFsType()}
	for _, options := range c.GetMount().GetMountFlags() {
		a.Flags = append(a.Flags, strings.FieldsFunc(options, func(r rune) bool { return r == ',' })...)
	}
	mode := c.GetAccessMode().GetMode()
	a.ReadOnly = slices.Contains(a.Flags, "ro") ||
		mode == spec.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY || mode == spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	return a
}

// works reports whether a volume can be published as it is. If not, it may be staged again. An error means that
// neither is safe.
func (s *Service) works(ctx context.Context, v *volume) (bool, error) {
	if !v.Ready || !v.helperAlive() || s.fenced(ctx, v) {
		return false, nil
	}
	mounts, err := readMounts()
	if err != nil {
		return false, err
	}
	if m := mounts.at(v.Staging); v.Access.Block || v.isOn(m) && !v.hasShutDown(m) {
		return true, nil
	}
	if targets := v.published(mounts); len(targets) > 0 {
		return false, refuse("volume %s has no working mount at its staging path %s any more, but is in use at %s", v.ID, v.Staging, targets[0])
	}
	return false, nil
}

// hasShutDown reports whether the volume's ext4 or XFS has stopped after an I/O error.
func (v *volume) hasShutDown(m *mount) bool {
	if m.fsType == driver.XFS {
		var stat unix.Stat_t
		return errors.Is(unix.Stat(m.dir, &stat), unix.EIO) // stat reads nothing from the device.
	}
	return m.fsType == driver.Ext4 && slices.ContainsFunc(m.superOptions, func(option string) bool {
		turnedReadOnly := option == "ro" && !v.Access.ReadOnly
		return option == "shutdown" || option == "emergency_ro" || turnedReadOnly
	})
}

// restage removes what is left of old, which may be nil, and stages v. After a failure a record
// stays only if there was one, so that publishing can try again.
func (s *Service) restage(ctx context.Context, old, v *volume, c *spec.VolumeCapability) error {
	entry, err := s.o.Cluster.Find(ctx, v.ID)
	if err != nil {
		return err
	}
	v.Name, v.Kind = entry.Path, entry.Kind
	if err := driver.CheckCapability(v.Kind, c); err != nil {
		return err
	}
	if old != nil {
		if err := s.release(ctx, old); err != nil {
			return err
		}
	}
	if mounts, err := readMounts(); err != nil {
		return err
	} else if m := mounts.at(v.Staging); m != nil && !v.Access.Block {
		return fmt.Errorf("%s is mounted at the staging path %s: %w", m.source, v.Staging, atoll.ErrExist)
	}
	if err = s.stage(ctx, v); err == nil {
		s.serveFreezes(v)
		return nil
	}
	v.Ready = false
	if failed := s.release(ctx, v); failed != nil {
		s.o.Log.Warn("failed stage not undone; the next call tries again", "volume", v.ID, "err", failed)
	} else if old == nil {
		_ = os.RemoveAll(v.dir) // If this fails, the next stage reuses the directory.
	}
	return err
}

// stage starts the helper and mounts. No pod uses the volume yet, so at the deadline the helper is
// killed, which ends whatever waits for it.
func (s *Service) stage(ctx context.Context, v *volume) error {
	if err := errors.Join(os.MkdirAll(v.dir, 0o700), os.MkdirAll(v.Staging, 0o750)); err != nil {
		return err
	}
	if err := v.save(); err != nil {
		return err
	}
	var err error
	if v.shared() {
		err = killingAtEnd(ctx, v, func() error { return s.stageFileSystem(ctx, v) })
	} else {
		err = s.stageVolume(ctx, v)
	}
	if err != nil {
		return fmt.Errorf("stage %s: %w", v.Name, err)
	}
	v.Ready = true
	return v.save()
}

// killingAtEnd runs work, and kills the volume's helper if ctx ends meanwhile.
func killingAtEnd(ctx context.Context, v *volume, work func() error) error {
	victim, killed := *v, make(chan struct{}) // work may change v
	spare := context.AfterFunc(ctx, func() {
		defer close(killed)
		victim.killHelper()
	})
	err := work()
	if !spare() {
		<-killed
		return errors.Join(ctx.Err(), err)
	}
	return err
}

// stageVolume also makes the file system fill the device, since a volume that was restored into a
// larger claim gets no NodeExpandVolume. One that cannot grow is still mounted.
func (s *Service) stageVolume(ctx context.Context, v *volume) error {
	var fsType string
	err := killingAtEnd(ctx, v, func() (err error) {
		if err = s.attach(ctx, v); err == nil {
			fsType, err = s.prepare(ctx, v)
		}
		return err
	})
	if err != nil || v.Access.Block {
		return err
	}
	var notGrown error
	offline := fsType == driver.Ext4 && !mayResizeMountedExt4()
	if offline && !v.Access.ReadOnly {
		notGrown = s.growUnmountedExt4(context.WithoutCancel(ctx), v) // An offline resize is not journaled, so it must finish.
	}
	err = killingAtEnd(ctx, v, func() error {
		err := v.mount(fsType)
		if err == nil && !offline && !v.Access.ReadOnly {
			notGrown = v.growMounted(ctx)
		}
		return err
	})
	if notGrown != nil {
		s.o.Log.Warn("file system not grown to its volume's size", "volume", v.ID, "name", v.Name, "err", notGrown)
	}
	return err
}

// mount mounts the device at the staging path.
func (v *volume) mount(fsType string) error {
	flags, options := parseFlags(v.Access.Flags)
	if fsType == driver.XFS {
		options = append(options, "nouuid") // A clone has its origin's UUID.
	}
	if v.Access.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	if err := unix.Mount(v.Device, v.Staging, fsType, flags, strings.Join(options, ",")); errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("mount %s with the options %q: one is wrong, or the file system is damaged; see the node's kernel log: %w", fsType, options, atoll.ErrInvalid)
	} else if err != nil {
		return fmt.Errorf("mount %s on %s: %w", fsType, v.Staging, err)
	}
	return nil
}

// attach starts the helper of a volume, and records its device.
func (s *Service) attach(ctx context.Context, v *volume) error {
	if err := s.awaitOtherNodes(ctx, v); err != nil {
		return err
	}
	line, err := s.startHelper(ctx, v, Job{Kind: JobDevice, Timeout: s.o.IOTimeout})
	if err != nil {
		return err
	}
	var attached struct{ Device, ID string }
	if err := json.Unmarshal(line, &attached); err != nil {
		return fmt.Errorf("read the helper's answer: %w", err)
	}
	var stat unix.Stat_t
	if err := unix.Stat(attached.Device, &stat); err != nil {
		return fmt.Errorf("find %s; the plugin needs the host's /dev: %w", attached.Device, err)
	}
	v.Device, v.DeviceID, v.Attachment = attached.Device, stat.Rdev, attached.ID
	return v.save()
}

func (s *Service) stageFileSystem(ctx context.Context, v *volume) error {
	flags := strings.Join(slices.DeleteFunc(slices.Clone(v.Access.Flags), func(option string) bool {
		return option == "ro" || option == "rw" || option == "defaults" || option == "_netdev"
	}), ",")
	if _, err := fuse.ParseFlags(flags); err != nil {
		return err
	}
	if _, err := s.startHelper(ctx, v, Job{Kind: JobMount, Dir: v.Staging, Flags: flags, ReadOnly: v.Access.ReadOnly, Timeout: s.o.IOTimeout}); err != nil {
		return err
	}
	if mounts, err := readMounts(); err != nil {
		return err
	} else if !v.isOn(mounts.at(v.Staging)) {
		return fmt.Errorf("the host's mount on %s does not reach the plugin, which needs mountPropagation: Bidirectional: %w", v.Staging, atoll.ErrUnsupported)
	}
	if v.Access.ReadOnly {
		return nil
	}
	return openToAll(v.Staging)
}

// openToAll lets every user write to a file system that is still empty and has its initial owner and mode. Kubernetes
// applies no fsGroup to a shared one, because that would walk all of its files.
func openToAll(dir string) error {
	root, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	var stat unix.Stat_t
	if err := unix.Fstat(int(root.Fd()), &stat); err != nil || stat.Mode&0o7777 != 0o755 || stat.Uid != 0 || stat.Gid != 0 {
		return err
	}
	if _, err := root.Readdirnames(1); !errors.Is(err, io.EOF) {
		return err
	}
	return root.Chmod(0o777)
}
