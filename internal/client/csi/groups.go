package csi

import (
	"context"
	"fmt"
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// maxGroup is the maximum number of volumes in a group snapshot: a version's properties have space for the sizes of
// that many file systems.
const maxGroup = 50

func (c *controller) GroupControllerGetCapabilities(context.Context, *spec.GroupControllerGetCapabilitiesRequest) (*spec.GroupControllerGetCapabilitiesResponse, error) {
	return &spec.GroupControllerGetCapabilitiesResponse{Capabilities: []*spec.GroupControllerServiceCapability{{
		Type: &spec.GroupControllerServiceCapability_Rpc{Rpc: &spec.GroupControllerServiceCapability_RPC{
			Type: spec.GroupControllerServiceCapability_RPC_CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT,
		}},
	}}}, nil
}

func (c *controller) CreateVolumeGroupSnapshot(ctx context.Context, r *spec.CreateVolumeGroupSnapshotRequest) (*spec.CreateVolumeGroupSnapshotResponse, error) {
	volumes := slices.Compact(slices.Sorted(slices.Values(r.SourceVolumeIds)))
	if len(volumes) > maxGroup {
		return nil, driver.Invalid("the group has %d volumes: want at most %d", len(volumes), maxGroup)
	}
	members, err := c.createSnapshots(ctx, groupSnapshot, r.Name, volumes, r.Parameters)
	if err != nil {
		return nil, err
	}
	return &spec.CreateVolumeGroupSnapshotResponse{GroupSnapshot: groupMessage(members)}, nil
}

func (c *controller) GetVolumeGroupSnapshot(ctx context.Context, r *spec.GetVolumeGroupSnapshotRequest) (*spec.GetVolumeGroupSnapshotResponse, error) {
	name := r.GroupSnapshotId
	volumes, err := c.groupVolumes(ctx, name)
	if err != nil {
		return nil, err
	}
	members, err := c.snapshotsNamed(ctx, name, volumes)
	if err != nil {
		return nil, err
	}
	if len(members) == 0 || len(members) < len(volumes) || members[0].role() != groupSnapshot {
		return nil, fmt.Errorf("group snapshot %.200q: %w", name, atoll.ErrNotExist)
	}
	if err := checkMembers(members, r.SnapshotIds, true); err != nil {
		return nil, err
	}
	return &spec.GetVolumeGroupSnapshotResponse{GroupSnapshot: groupMessage(members)}, nil
}

func (c *controller) DeleteVolumeGroupSnapshot(ctx context.Context, r *spec.DeleteVolumeGroupSnapshotRequest) (*spec.DeleteVolumeGroupSnapshotResponse, error) {
	name, done := r.GroupSnapshotId, &spec.DeleteVolumeGroupSnapshotResponse{}
	unlockName, err := c.snapshotNames.TryLock(name)
	if err != nil {
		return nil, err
	}
	defer unlockName()
	volumes, err := c.groupVolumes(ctx, name)
	if err != nil || !isStoredName(name) {
		return done, err
	}
	unlockVolumes, err := c.volumes.Lock(ctx, volumes...)
	if err != nil {
		return nil, err
	}
	defer unlockVolumes()
	members, err := c.snapshotsNamed(ctx, name, volumes)
	if err != nil || len(members) > 0 && members[0].role() != groupSnapshot {
		return done, err
	}
	if err := checkMembers(members, r.SnapshotIds, len(members) == len(volumes)); err != nil {
		return nil, err
	}
	return done, c.deleteSnapshots(ctx, name, volumes, members)
}

// groupVolumes returns the volumes that the index has for the ID of a group snapshot.
func (c *controller) groupVolumes(ctx context.Context, id string) ([]string, error) {
	if id == "" {
		return nil, driver.Invalid("the group snapshot ID is missing")
	}
	if !isStoredName(id) {
		return nil, nil
	}
	return c.indexed(ctx, id)
}

// checkMembers refuses a list of IDs that lacks a member or, if the group is whole, has others. An empty list passes.
func checkMembers(members []snapshot, ids []string, whole bool) error {
	if len(ids) == 0 || len(members) == 0 {
		return nil
	}
	for _, s := range members {
		if !slices.Contains(ids, s.id().String()) {
			return driver.Invalid("the snapshot IDs lack %s, which belongs to the group", s.id())
		}
	}
	if whole && len(ids) != len(members) {
		return driver.Invalid("the group has %d snapshots, not %d", len(members), len(ids))
	}
	return nil
}

func groupMessage(members []snapshot) *spec.VolumeGroupSnapshot {
	out := &spec.VolumeGroupSnapshot{GroupSnapshotId: members[0].version.Name, CreationTime: members[0].version.Time, ReadyToUse: true}
	for _, s := range members {
		out.Snapshots = append(out.Snapshots, s.message())
	}
	return out
}
