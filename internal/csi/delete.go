package csi

import (
	"context"
	"fmt"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/csi/driver"
)

func (c *controller) DeleteVolume(ctx context.Context, r *spec.DeleteVolumeRequest) (*spec.DeleteVolumeResponse, error) {
	if r.VolumeId == "" {
		return nil, driver.Invalid("the volume ID is missing")
	}
	unlock, err := c.volumes.TryLock(r.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	medium, err := c.cluster.FindAny(ctx, r.VolumeId)
	if err != nil {
		return &spec.DeleteVolumeResponse{}, unlessAbsent(err)
	}
	if err := c.fenceLostNodes(ctx, medium); err != nil {
		return nil, err
	}
	return &spec.DeleteVolumeResponse{}, c.deleteAllButSnapshots(ctx, medium)
}

// fenceLostNodes removes the attachments that nodes have left behind. It returns ErrBusy if one is connected.
func (c *controller) fenceLostNodes(ctx context.Context, medium *atollv1.Entry) error {
	volume, err := driver.Call(ctx, c.api.Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: medium.Path})
	if err != nil {
		return err
	}
	for _, a := range volume.Attachments {
		if a.Connected {
			return fmt.Errorf("volume %q is in use on %s: %w", medium.Path, a.Host, atoll.ErrBusy)
		}
	}
	for _, a := range volume.Attachments {
		if _, err := driver.Call(ctx, c.api.Volumes.FenceVolume, &atollv1.FenceVolumeRequest{Name: medium.Path, Id: a.Id}); err != nil {
			return err
		}
	}
	return nil
}

// deleteAllButSnapshots deletes a claim's medium or, if it has snapshots, the data that these do not hold.
func (c *controller) deleteAllButSnapshots(ctx context.Context, medium *atollv1.Entry) error {
	list, err := driver.Call(ctx, c.api.Versions.ListVersions, &atollv1.ListVersionsRequest{Name: medium.Path})
	if err != nil {
		return err
	}
	var newest uint64 // of the snapshots
	var others []uint64
	for _, v := range list.Versions {
		switch {
		case v.Properties[snapshotProperty] != "":
			newest = max(newest, v.Number)
		case v.Protected:
			return api.WithHint(fmt.Errorf("version %d of %q is protected: %w", v.Number, medium.Path, atoll.ErrBusy), "unprotect it first")
		default:
			others = append(others, v.Number)
		}
	}
	if newest == 0 {
		return c.deleteMedium(ctx, medium)
	}
	path, err := c.hide(ctx, medium)
	if err != nil {
		return err
	}
	if _, err := driver.Call(ctx, c.api.Versions.RestoreVersion, &atollv1.RestoreVersionRequest{Name: fmt.Sprintf("%s@%d", path, newest)}); err != nil {
		return err
	}
	for _, number := range others {
		_, err := driver.Call(ctx, c.api.Versions.DeleteVersion, &atollv1.DeleteVersionRequest{Name: fmt.Sprintf("%s@%d", path, number)})
		if err := unlessAbsent(err); err != nil {
			return err
		}
	}
	return nil
}

// hide marks a medium as deleted, ends its schedule and frees its name. It returns the new name.
func (c *controller) hide(ctx context.Context, medium *atollv1.Entry) (string, error) {
	hidden := c.path(deletedPrefix + medium.Id)
	if medium.Properties[driver.DeletedProperty] == "" {
		clients, err := driver.Call(ctx, c.api.Insight.ListClients, &atollv1.ListClientsRequest{Name: medium.Path})
		if err != nil {
			return "", err
		}
		if len(clients.Clients) > 0 {
			return "", fmt.Errorf("%q is in use by %s: %w", medium.Path, clients.Clients[0].Address, atoll.ErrBusy)
		}
		if err := c.setProperties(ctx, medium, map[string]string{driver.DeletedProperty: "true"}); err != nil {
			return "", err
		}
	}
	if medium.Path == hidden {
		return hidden, nil
	}
	if _, err := driver.Call(ctx, c.api.Versions.SetSchedule, &atollv1.SetScheduleRequest{Name: medium.Path}); err != nil {
		return "", err
	}
	_, err := driver.Call(ctx, c.api.Names.Rename, &atollv1.RenameRequest{From: medium.Path, To: hidden})
	return hidden, err
}

// deleteMedium bypasses the trash, because Kubernetes has its own way to keep data: the reclaim policy.
func (c *controller) deleteMedium(ctx context.Context, medium *atollv1.Entry) error {
	_, err := driver.Call(ctx, c.api.Volumes.DeleteVolume, &atollv1.DeleteVolumeRequest{Name: medium.Path, Now: true})
	return err
}
