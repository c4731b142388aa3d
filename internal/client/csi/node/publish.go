//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// NodePublishVolume implements spec.NodeServer.
func (s *Service) NodePublishVolume(ctx context.Context, r *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	if err := requirePath(r.VolumeId, "target path", r.TargetPath); err != nil {
		return nil, err
	}
	if r.VolumeCapability == nil {
		return nil, driver.Invalid("the volume capability is missing")
	}
	if r.StagingTargetPath == "" {
		return nil, refuse("the staging path is missing")
	}
	return &spec.NodePublishVolumeResponse{}, s.exclusively(ctx, r.VolumeId, func() error {
		v, err := s.staged(ctx, r)
		if err != nil {
			return err
		}
		wanted := accessOf(r.VolumeCapability)
		wanted.ReadOnly = wanted.ReadOnly || r.Readonly
		alone := r.VolumeCapability.GetAccessMode().GetMode() == spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
		return s.publish(ctx, v, canonical(r.TargetPath), wanted, alone)
	})
}

// staged returns the volume that a request is to publish. It stages one again that has been lost to
// a reboot, a fence or its helper's death: kubelet would not, and the pod would never start.
func (s *Service) staged(ctx context.Context, r *spec.NodePublishVolumeRequest) (*volume, error) {
	old, err := s.load(r.VolumeId)
	if err != nil {
		return nil, err
	}
	if old == nil || old.Staging != canonical(r.StagingTargetPath) {
		if _, err := s.o.Cluster.Find(ctx, r.VolumeId); err != nil {
			return nil, err
		}
		return nil, refuse("volume %s is not staged at %s", r.VolumeId, r.StagingTargetPath)
	}
	if err := driver.CheckCapability(old.Kind, r.VolumeCapability); err != nil {
		return nil, err
	}
	if old.Access.Block != (r.VolumeCapability.GetBlock() != nil) {
		return nil, refuse("volume %s is staged with the other access type", old.ID)
	}
	if works, err := s.works(ctx, old); works || err != nil {
		return old, err
	}
	v := &volume{dir: old.dir, ID: old.ID, Staging: old.Staging, Access: old.Access}
	return v, s.restage(ctx, old, v, r.VolumeCapability)
}

// published returns the targets that are mounted.
func (v *volume) published(mounts mountTable) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(v.Targets)), func(target string) bool { return mounts.at(target) == nil })
}

// isStale reports whether a target has a mount that does not belong to the volume's present helper.
func (v *volume) isStale(mounts mountTable, target string) bool {
	there, staged := mounts.at(target), mounts.at(v.Staging)
	_, known := v.Targets[target]
	sameDevice := there != nil && staged != nil && there.device == staged.device
	current := known && (v.Access.Block || sameDevice)
	return there != nil && !current
}

// publish binds the staged volume to a target. With alone, the volume must have no other target.
func (s *Service) publish(ctx context.Context, v *volume, target string, wanted access, alone bool) error {
	mounts, err := readMounts()
	if err != nil {
		return err
	}
	if mounts.at(target) != nil {
		if !v.isStale(mounts, target) {
			if !v.Targets[target].equal(wanted) {
				return fmt.Errorf("volume %s is published at %s in another way: %w", v.ID, target, atoll.ErrExist)
			}
			return nil
		}
		// The mount belongs to an earlier helper. Containers that have it keep their errors until they restart.
		if err := unmount(ctx, target, unix.MNT_DETACH); err != nil {
			return err
		}
		delete(v.Targets, target)
	}
	others := v.published(mounts)
	if alone && len(others) > 0 {
		return refuse("volume %s may have one writer, and is published at %s", v.ID, others[0])
	}
	targets := map[string]access{target: wanted}
	for _, other := range others {
		targets[other] = v.Targets[other]
	}
	v.Targets = targets
	if err := v.save(); err != nil {
		return err
	}
	if err := s.bindTarget(v, target, wanted.ReadOnly || v.Access.ReadOnly); err != nil {
		return fmt.Errorf("publish volume %s at %s: %w", v.ID, target, err)
	}
	return nil
}

func (s *Service) bindTarget(v *volume, target string, readOnly bool) (err error) {
	if v.Access.Block {
		device := v.Device
		if readOnly {
			if device, err = v.readOnlyDevice(); err != nil {
				return err
			}
		}
		if err := unix.Mknod(target, unix.S_IFREG|0o600, 0); err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
		return bind(device, target, false)
	}
	if err := os.Mkdir(target, 0o750); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	if err = bind(v.Staging, target, readOnly); !errors.Is(err, unix.ENOSYS) {
		return err
	}
	// Linux before 5.12 lacks mount_setattr. Containers get their mounts from the host's, so that one must be
	// read-only.
	flags, _ := parseFlags(v.Access.Flags)
	if err := bind(v.Staging, target, false); err != nil {
		return err
	}
	if err = s.onHost(func() error { return unix.Mount("", target, "", flags|unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, "") }); err != nil {
		return errors.Join(err, unix.Unmount(target, unix.MNT_DETACH))
	}
	return nil
}

// NodeUnpublishVolume implements spec.NodeServer. It needs neither the cluster nor the helper.
func (s *Service) NodeUnpublishVolume(ctx context.Context, r *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := requirePath(r.VolumeId, "target path", r.TargetPath); err != nil {
		return nil, err
	}
	return &spec.NodeUnpublishVolumeResponse{}, s.exclusively(ctx, r.VolumeId, func() error {
		target := canonical(r.TargetPath)
		v, err := s.load(r.VolumeId)
		if err != nil {
			return err
		}
		flags := unix.MNT_DETACH // A dead mount is removed even if it is in use.
		if v != nil && v.helperAlive() {
			if _, known := v.Targets[target]; known {
				flags = 0
			}
		}
		if err := unmount(ctx, target, flags); err != nil {
			return err
		}
		if err := os.Remove(target); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if v == nil {
			return nil
		}
		delete(v.Targets, target)
		return v.save()
	})
}

// loadAt returns the record of a volume that is staged or published at a path, or ErrNotExist.
func (s *Service) loadAt(id, path string) (*volume, error) {
	v, err := s.load(id)
	if err != nil {
		return nil, err
	}
	if v != nil && v.Ready {
		mounts, err := readMounts()
		if err != nil {
			return nil, err
		}
		if path := canonical(path); path == v.Staging || slices.Contains(v.published(mounts), path) || v.isDeviceAt(path) {
			return v, nil
		}
	}
	return nil, fmt.Errorf("volume %.128q at %.1000q: %w", id, path, atoll.ErrNotExist)
}

// isDeviceAt reports whether a path leads to the volume's block device, as kubelet's own links do.
func (v *volume) isDeviceAt(path string) bool {
	var stat unix.Stat_t
	return v.Access.Block && unix.Stat(path, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFBLK && stat.Rdev == v.DeviceID
}
