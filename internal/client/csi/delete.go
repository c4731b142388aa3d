package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

const (
	// trashSource marks what the driver has moved to the trash.
	trashSource = "csi"
	// defaultLostAfter is the default of Options.LostAfter.
	defaultLostAfter = 20 * time.Second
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
	medium, err := c.findToDelete(ctx, r.VolumeId)
	if err != nil {
		return &spec.DeleteVolumeResponse{}, unlessAbsent(err)
	}
	if err := c.fenceLostNodes(ctx, medium); err != nil {
		return nil, err
	}
	return &spec.DeleteVolumeResponse{}, c.deleteAllButSnapshots(ctx, medium)
}

// findToDelete is FindAny, but first finishes a deletion that has left the medium in the trash.
func (c *controller) findToDelete(ctx context.Context, id string) (*atollv1.Entry, error) {
	medium, absent := c.cluster.FindAny(ctx, id)
	if !errors.Is(absent, atoll.ErrNotExist) || !driver.IsVolumeID(id) {
		return medium, absent
	}
	request := &atollv1.ListTrashRequest{Limit: 1}
	if parsed, _ := atoll.ParseMediumID(id); parsed > 1 {
		request.After = (parsed - 1).String()
	}
	trash, err := c.api.Trash.ListTrash(ctx, request)
	for _, e := range trash.GetEntries() {
		if e.Id == id && e.Source == trashSource && strings.HasPrefix(e.Path, c.path("")) {
			err = c.purge(ctx, id)
		}
	}
	return nil, cmp.Or(err, absent)
}

// fenceLostNodes removes attachments that stay disconnected from one primary for c.lostAfter: just
// after a failover, a live node is not connected either. It returns ErrBusy if one is connected.
func (c *controller) fenceLostNodes(ctx context.Context, medium *atollv1.Entry) error {
	var epoch uint64
	var since time.Time
	for {
		// With Open, only the primary answers, and only it knows the connections.
		volume, err := c.api.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: medium.Path, Open: true})
		if err != nil {
			return err
		}
		if volume.Id != medium.Id {
			return errRenamed(medium)
		}
		for _, a := range volume.Attachments {
			if a.Connected {
				return fmt.Errorf("volume %q is in use on %s: %w", medium.Path, a.Host, atoll.ErrBusy)
			}
		}
		if since.IsZero() || volume.Epoch != epoch {
			epoch, since = volume.Epoch, time.Now()
		}
		if len(volume.Attachments) == 0 || time.Since(since) >= c.lostAfter {
			return c.fence(ctx, volume)
		}
		if retry.Sleep(ctx, 250*time.Millisecond) != nil {
			return fmt.Errorf("wait %v for %s to reconnect to volume %q: %w", c.lostAfter, volume.Attachments[0].Host, medium.Path, ctx.Err())
		}
	}
}

func (c *controller) fence(ctx context.Context, volume *atollv1.Volume) error {
	for _, a := range volume.Attachments {
		if _, err := c.api.Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: volume.Name, Id: a.Id}); err != nil {
			return err
		}
	}
	return nil
}

func errRenamed(medium *atollv1.Entry) error {
	return fmt.Errorf("%q is no longer the name of volume %s: %w", medium.Path, medium.Id, atoll.ErrConflict)
}

// deleteAllButSnapshots deletes a claim's medium or, if it has snapshots, the data that these do not hold.
func (c *controller) deleteAllButSnapshots(ctx context.Context, medium *atollv1.Entry) error {
	newest, _, err := c.classifyVersions(ctx, medium.Path)
	if err != nil {
		return err
	}
	if newest == 0 {
		return c.deleteMedium(ctx, medium)
	}
	path, err := c.hide(ctx, medium)
	if err != nil {
		return err
	}
	_, others, err := c.classifyVersions(ctx, path) // The schedule may have added a version before it ended.
	if err != nil {
		return err
	}
	if _, err := c.api.Versions.RestoreVersion(api.Confirmed(ctx), &atollv1.RestoreVersionRequest{Name: fmt.Sprintf("%s@%d", path, newest)}); err != nil {
		return err
	}
	for _, number := range others {
		_, err := c.api.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: fmt.Sprintf("%s@%d", path, number)})
		if err := unlessAbsent(err); err != nil {
			return err
		}
	}
	return nil
}

// classifyVersions returns the number of a medium's latest snapshot, or 0, and the numbers of the versions
// that are no snapshots. It returns ErrBusy if one of those is protected.
func (c *controller) classifyVersions(ctx context.Context, path string) (newest uint64, others []uint64, err error) {
	list, err := c.api.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: path})
	if err != nil {
		return 0, nil, err
	}
	for _, v := range list.Versions {
		switch {
		case v.Properties[snapshotProperty] != "":
			newest = max(newest, v.Number)
		case v.Protected:
			return 0, nil, api.WithHint(fmt.Errorf("version %d of %q is protected: %w", v.Number, path, atoll.ErrBusy), "unprotect it first")
		default:
			others = append(others, v.Number)
		}
	}
	return newest, others, nil
}

// hide marks a medium as deleted, ends its schedule and frees its name. It returns the new name.
func (c *controller) hide(ctx context.Context, medium *atollv1.Entry) (string, error) {
	hidden := c.path(deletedPrefix + medium.Id)
	if medium.Properties[driver.DeletedProperty] == "" {
		clients, err := c.api.Insight.ListClients(ctx, &atollv1.ListClientsRequest{Name: medium.Path})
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
	if _, err := c.api.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: medium.Path}); err != nil {
		return "", err
	}
	_, err := c.api.Names.Rename(ctx, &atollv1.RenameRequest{From: medium.Path, To: hidden})
	return hidden, err
}

// deleteMedium leaves nothing in the trash, because Kubernetes has its own way to keep data: the reclaim policy. Only
// the step that can be undone addresses the medium by name.
func (c *controller) deleteMedium(ctx context.Context, medium *atollv1.Entry) error {
	trashed, err := c.api.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: medium.Path, Source: trashSource})
	if err != nil {
		return err
	}
	if trashed.Id != medium.Id {
		_, err := c.api.Trash.RestoreTrash(api.Confirmed(ctx), &atollv1.RestoreTrashRequest{Id: trashed.Id})
		return errors.Join(errRenamed(medium), err)
	}
	return c.purge(ctx, medium.Id)
}

func (c *controller) purge(ctx context.Context, id string) error {
	_, err := c.api.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: id})
	return unlessAbsent(err)
}
