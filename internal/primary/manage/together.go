package manage

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// parallelProbes is how many media are tried concurrently after their group has failed.
const parallelProbes = 16

// SnapshotAvailable makes versions of one instant of those media that can take one, and returns a
// version or an error for each medium. If media work alone but not together, their versions are of
// different instants and have no group.
func (vs *Versions) SnapshotAvailable(ctx context.Context, media []catalog.Medium, memo string, props map[string]string) ([]*atollv1.Version, []error) {
	if len(media) > vs.media.MaxTransient() {
		return vs.snapshotMany(ctx, media, memo, props)
	}
	return vs.snapshotOpen(ctx, media, memo, props)
}

// snapshotOpen is SnapshotAvailable for media that can all be open at once.
func (vs *Versions) snapshotOpen(ctx context.Context, media []catalog.Medium, memo string, props map[string]string) ([]*atollv1.Version, []error) {
	take := func(media ...catalog.Medium) ([]*atollv1.Version, error) { return vs.snapshot(ctx, media, memo, props) }
	return snapshotAvailable(media, take, func(probes []*atollv1.Version) {
		_ = vs.unmake(ctx, probes) // A leftover is deleted later, like the other versions with these properties.
	})
}

func snapshotAvailable(media []catalog.Medium, take func(...catalog.Medium) ([]*atollv1.Version, error), discard func([]*atollv1.Version)) ([]*atollv1.Version, []error) {
	versions, errs := make([]*atollv1.Version, len(media)), make([]error, len(media))
	if len(media) > 1 {
		if made, err := take(media...); err == nil {
			return made, errs
		}
	}
	// Only a snapshot shows whether a medium can take one.
	var probing errgroup.Group
	probing.SetLimit(parallelProbes)
	for i, rec := range media {
		probing.Go(func() error {
			made, err := take(rec)
			errs[i] = err
			if err == nil {
				versions[i] = made[0]
			}
			return nil
		})
	}
	_ = probing.Wait()
	var available []catalog.Medium
	var probes []*atollv1.Version
	for i, v := range versions {
		if v != nil {
			available, probes = append(available, media[i]), append(probes, v)
		}
	}
	if len(available) < 2 {
		return versions, errs
	}
	if made, err := take(available...); err == nil {
		for i := range versions {
			if versions[i] != nil {
				versions[i], made = made[0], made[1:]
			}
		}
		discard(probes)
	}
	return versions, errs
}

// snapshot makes versions of exactly these media, at one instant.
func (vs *Versions) snapshot(ctx context.Context, media []catalog.Medium, memo string, props map[string]string) ([]*atollv1.Version, error) {
	ctx, cancel := context.WithTimeout(ctx, mediaset.SnapshotLimit(len(media)))
	defer cancel()
	q := &atollv1.CreateVersionRequest{Memo: memo, Properties: props}
	for _, rec := range media {
		q.Media = append(q.Media, rec.Name)
	}
	made, err := vs.CreateVersion(ctx, q)
	if err != nil {
		return nil, err
	}
	for i, v := range made.Versions {
		if v.MediumId != media[i].ID.String() {
			_ = vs.unmake(ctx, made.Versions) // The rename is the error to report.
			return nil, fmt.Errorf("%q was renamed during its snapshot: %w", v.Medium, atoll.ErrConflict)
		}
	}
	return made.Versions, nil
}

// SnapshotForRemote makes a version of each medium, however many they are, or fails. The next copy deletes leftovers.
func (vs *Versions) SnapshotForRemote(ctx context.Context, media []catalog.Medium, remote string) ([]*atollv1.Version, error) {
	memo, props := "for remote "+remote, map[string]string{medium.PropForRemote: remote}
	if len(media) <= vs.media.MaxTransient() {
		return vs.snapshot(ctx, media, memo, props)
	}
	versions, errs := vs.snapshotMany(ctx, media, memo, props)
	err := cmp.Or(errs...)
	if err == nil && slices.ContainsFunc(versions, func(v *atollv1.Version) bool { return v.Group == "" }) {
		err = fmt.Errorf("the media in use could not take versions at one instant: %w", atoll.ErrBusy)
	}
	if err != nil {
		vs.unmakeMany(ctx, versions)
		return nil, err
	}
	return versions, nil
}
