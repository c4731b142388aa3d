package csi

import (
	"cmp"
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// createClone creates the pending medium of a claim that has a source.
func (c *controller) createClone(ctx context.Context, want claim) error {
	if source := want.VolumeContentSource.GetSnapshot(); source != nil {
		s, err := c.findSnapshot(ctx, source.SnapshotId)
		if err != nil {
			return err
		}
		request, err := cloneRequest(want, s.medium.Kind, s.size())
		if err != nil {
			return err
		}
		request.Source = s.spec()
		_, err = c.api.Versions.CloneVersion(ctx, request)
		return err
	}
	id := want.VolumeContentSource.GetVolume().GetVolumeId()
	unlock, err := c.volumes.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	source, err := c.findVolume(ctx, id)
	if err != nil {
		return err
	}
	request, err := cloneRequest(want, source.Kind, capacity(source))
	if err != nil {
		return err
	}
	// The version of an earlier attempt may be older than the source's size.
	if err := c.dropCloneVersion(ctx, want); err != nil {
		return err
	}
	version := &atollv1.CreateVersionRequest{Media: []string{source.Path}, Name: want.cloneVersion(), Memo: "for the clone " + want.path}
	if _, err := c.takeVersions(ctx, version, true); errors.Is(err, atoll.ErrExist) { // an earlier call has arrived late
		return retryable(err)
	} else if err != nil {
		return err
	}
	request.Source = source.Path + "@" + version.Name
	if _, err = c.api.Versions.CloneVersion(ctx, request); err != nil && isFinal(err) {
		if failed := c.dropCloneVersion(ctx, want); failed != nil {
			return retryable(errors.Join(err, failed))
		}
	}
	return err
}

// cloneRequest checks a claim against the kind and size of its source. The caller fills in the source.
func cloneRequest(want claim, kind string, sourceSize int64) (*atollv1.CloneVersionRequest, error) {
	if err := checkUse(kind, want.parameters, want.VolumeCapabilities); err != nil {
		return nil, err
	}
	size, err := chooseSize(want.CapacityRange, sourceSize, cmp.Or(sourceSize, defaultSize))
	if err != nil {
		return nil, err
	}
	return &atollv1.CloneVersionRequest{Name: want.path, Cache: want.cache, Properties: want.pendingProperties(size)}, nil
}

// cloneVersion names the temporary version from which a claim clones a volume.
func (w claim) cloneVersion() string { return ".clone-" + hash(w.path) }

// dropCloneVersion deletes the clone's temporary version, if there is one. Its data stays as long as the clone needs
// it.
func (c *controller) dropCloneVersion(ctx context.Context, want claim) error {
	source, err := c.cluster.FindAny(ctx, want.VolumeContentSource.GetVolume().GetVolumeId())
	if err == nil {
		_, err = c.api.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: source.Path + "@" + want.cloneVersion()})
	}
	return unlessAbsent(err)
}
