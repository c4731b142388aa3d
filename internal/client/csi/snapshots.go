package csi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// snapshot is a version that the driver has taken.
type snapshot struct {
	medium  *atollv1.Entry
	version *atollv1.Version
}

func (s snapshot) id() snapshotID { return snapshotID{s.medium.Id, s.version.Name} }

// spec is the version's name in Atoll's API.
func (s snapshot) spec() string { return fmt.Sprintf("%s@%d", s.medium.Path, s.version.Number) }

// role is singleSnapshot or groupSnapshot.
func (s snapshot) role() string { return s.version.Properties[snapshotProperty] }

func (s snapshot) size() int64 {
	if s.medium.Kind == driver.KindVolume {
		return s.version.SizeBytes
	}
	return parseSize(s.version.Properties[sizeProperty+"."+s.medium.Id])
}

func (s snapshot) message() *spec.Snapshot {
	out := &spec.Snapshot{SnapshotId: s.id().String(), SourceVolumeId: s.medium.Id, SizeBytes: s.size(), CreationTime: s.version.Time, ReadyToUse: true}
	if s.role() == groupSnapshot {
		out.GroupSnapshotId = s.version.Name
	}
	return out
}

// snapshotProperties returns the properties for the versions of media. All versions of a group
// get the same, so the key of a file system's size ends with its ID.
func snapshotProperties(role string, media []*atollv1.Entry) map[string]string {
	properties := map[string]string{snapshotProperty: role}
	for _, medium := range media {
		if medium.Kind == driver.KindFileSystem {
			properties[sizeProperty+"."+medium.Id] = strconv.FormatInt(capacity(medium), 10)
		}
	}
	return properties
}

// snapshotsOf returns a volume's snapshots by name. A volume that does not exist has none.
func (c *controller) snapshotsOf(ctx context.Context, volume string) (map[string]snapshot, error) {
	medium, err := c.cluster.FindAny(ctx, volume)
	if err != nil {
		return nil, unlessAbsent(err)
	}
	list, err := c.api.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: medium.Path})
	if errors.Is(err, atoll.ErrNotExist) {
		return nil, status.Errorf(codes.Aborted, "%q has just been renamed or deleted", medium.Path)
	}
	if err != nil {
		return nil, err
	}
	all := map[string]snapshot{}
	for _, version := range list.Versions {
		if s := (snapshot{medium, version}); s.role() != "" && isStoredName(version.Name) {
			all[version.Name] = s
		}
	}
	return all, nil
}

// snapshotsNamed returns the snapshots of that name that the volumes have.
func (c *controller) snapshotsNamed(ctx context.Context, name string, volumes []string) (found []snapshot, err error) {
	for _, volume := range volumes {
		all, err := c.snapshotsOf(ctx, volume)
		if err != nil {
			return nil, err
		}
		if s, ok := all[name]; ok {
			found = append(found, s)
		}
	}
	return found, nil
}

func (c *controller) findSnapshot(ctx context.Context, text string) (snapshot, error) {
	if text == "" {
		return snapshot{}, driver.Invalid("the snapshot ID is missing")
	}
	id, _ := parseSnapshotID(text)
	all, err := c.snapshotsOf(ctx, id.volume)
	s, ok := all[id.name]
	if err == nil && !ok {
		err = fmt.Errorf("snapshot %.200q: %w", text, atoll.ErrNotExist)
	}
	return s, err
}

func (c *controller) GetSnapshot(ctx context.Context, r *spec.GetSnapshotRequest) (*spec.GetSnapshotResponse, error) {
	s, err := c.findSnapshot(ctx, r.SnapshotId)
	if err != nil {
		return nil, err
	}
	return &spec.GetSnapshotResponse{Snapshot: s.message()}, nil
}

func (c *controller) CreateSnapshot(ctx context.Context, r *spec.CreateSnapshotRequest) (*spec.CreateSnapshotResponse, error) {
	taken, err := c.createSnapshots(ctx, singleSnapshot, r.Name, []string{r.SourceVolumeId}, r.Parameters)
	if err != nil {
		return nil, err
	}
	return &spec.CreateSnapshotResponse{Snapshot: taken[0].message()}, nil
}

// createSnapshots returns snapshots of one instant of the volumes, whose IDs are sorted.
func (c *controller) createSnapshots(ctx context.Context, role, requestName string, volumes []string, parameters map[string]string) ([]snapshot, error) {
	name, err := storedName(requestName)
	if err != nil {
		return nil, err
	}
	if len(volumes) == 0 || volumes[0] == "" {
		return nil, driver.Invalid("the source volume ID is missing")
	}
	freeze, err := parseSnapshotParameters(parameters)
	if err != nil {
		return nil, err
	}
	unlockName, err := c.snapshotNames.TryLock(name)
	if err != nil {
		return nil, err
	}
	defer unlockName()
	unlockVolumes, err := c.volumes.Lock(ctx, volumes...)
	if err != nil {
		return nil, err
	}
	defer unlockVolumes()
	indexed, err := c.indexed(ctx, name)
	if err != nil { // An earlier call may have taken the snapshots.
		return nil, retryable(err)
	}
	found, err := c.snapshotsNamed(ctx, name, indexed)
	switch {
	case err != nil:
		return nil, retryable(err)
	case len(found) > 0 && (found[0].role() != role || !slices.Equal(indexed, volumes)):
		return nil, status.Errorf(codes.AlreadyExists, "snapshot %q exists, of other volumes", requestName)
	case len(found) == len(volumes):
		return found, nil
	case len(indexed) > 0: // Snapshots from a failed attempt would be older than the rest of the group.
		if err := c.deleteSnapshots(ctx, name, indexed, found); err != nil {
			return nil, retryable(err)
		}
	}
	return c.takeSnapshots(ctx, role, name, volumes, freeze)
}

// takeSnapshots takes snapshots of a name that is free.
func (c *controller) takeSnapshots(ctx context.Context, role, name string, volumes []string, freeze bool) ([]snapshot, error) {
	media := make([]*atollv1.Entry, len(volumes))
	request := &atollv1.CreateVersionRequest{Name: name}
	for i, volume := range volumes {
		var err error
		if media[i], err = c.cluster.Find(ctx, volume); err != nil {
			return nil, err
		}
		request.Media = append(request.Media, media[i].Path)
	}
	request.Properties = snapshotProperties(role, media)
	for _, volume := range volumes {
		if err := c.addToIndex(ctx, snapshotID{volume, name}); err != nil {
			return nil, err
		}
	}
	versions, err := c.takeVersions(ctx, request, freeze)
	if err != nil {
		return nil, c.abandonSnapshots(ctx, name, volumes, err)
	}
	taken := make([]snapshot, len(versions))
	for i, version := range versions {
		taken[i] = snapshot{media[i], version}
	}
	return taken, nil
}

// abandonSnapshots removes the index entries and any part of a group after a final error. It
// returns the error for the call.
func (c *controller) abandonSnapshots(ctx context.Context, name string, volumes []string, cause error) error {
	if !isFinal(cause) {
		return cause
	}
	found, err := c.snapshotsNamed(ctx, name, volumes)
	if err == nil && len(found) == len(volumes) { // an earlier call has arrived late
		return retryable(cause)
	}
	if err == nil {
		err = c.deleteSnapshots(ctx, name, volumes, found)
	}
	if err != nil {
		return retryable(errors.Join(cause, err))
	}
	return cause
}

// takeVersions takes versions of media at one instant. With freeze, they include what the nodes have cached.
func (c *controller) takeVersions(ctx context.Context, request *atollv1.CreateVersionRequest, freeze bool) (versions []*atollv1.Version, err error) {
	take := func() error {
		response, err := c.api.Versions.CreateVersion(ctx, request)
		versions = response.GetVersions()
		return err
	}
	if freeze {
		err = c.cluster.WhileFrozen(ctx, request.Media, take)
	} else {
		err = take()
	}
	return versions, err
}

func (c *controller) DeleteSnapshot(ctx context.Context, r *spec.DeleteSnapshotRequest) (*spec.DeleteSnapshotResponse, error) {
	if r.SnapshotId == "" {
		return nil, driver.Invalid("the snapshot ID is missing")
	}
	id, ok := parseSnapshotID(r.SnapshotId)
	if !ok {
		return &spec.DeleteSnapshotResponse{}, nil
	}
	unlockName, err := c.snapshotNames.TryLock(id.name)
	if err != nil {
		return nil, err
	}
	defer unlockName()
	unlockVolume, err := c.volumes.Lock(ctx, id.volume)
	if err != nil {
		return nil, err
	}
	defer unlockVolume()
	found, err := c.snapshotsNamed(ctx, id.name, []string{id.volume})
	if err != nil {
		return nil, err
	}
	if len(found) > 0 && found[0].role() == groupSnapshot {
		return nil, driver.Invalid("snapshot %s belongs to the group snapshot %q; delete that", id, id.name)
	}
	return &spec.DeleteSnapshotResponse{}, c.deleteSnapshots(ctx, id.name, []string{id.volume}, found)
}

// deleteSnapshots deletes the snapshots of a name that were found on the volumes, what deleted
// claims have kept for them, and the index entries.
func (c *controller) deleteSnapshots(ctx context.Context, name string, volumes []string, found []snapshot) error {
	for _, s := range found {
		if _, err := c.api.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: s.spec()}); err != nil {
			return err
		}
	}
	for _, volume := range volumes {
		medium, err := c.findToDelete(ctx, volume)
		if err == nil && medium.Properties[driver.DeletedProperty] != "" {
			err = c.deleteAllButSnapshots(ctx, medium)
		}
		if err := unlessAbsent(err); err != nil {
			return err
		}
	}
	return c.removeFromIndex(ctx, name, volumes...)
}
