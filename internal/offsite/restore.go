package offsite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/mediaset"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/remote"
	"github.com/atollstore/atoll/internal/settings"
)

// restore fills an incomplete medium from a copy, and gives it the settings that would have been
// in the way. Another attempt starts from the beginning.
func (r *Runner) restore(ctx context.Context, store *Store, j *job) error {
	rec, err := r.liveMedium(ctx, j)
	if err != nil {
		return err
	}
	stored, err := store.Stat(ctx, j.CopyID)
	if err != nil {
		return err
	}
	c := describe(stored)
	if err := c.Restorable(); err != nil {
		return err
	}
	if settings.Incomplete.Of(rec) != "" { // else an earlier attempt has got that far
		if err := r.fill(ctx, store, j, rec, c); err != nil {
			return err
		}
	}
	if c.Meta.Quota > 0 {
		_, err = r.opts.Control.SetQuota(ctx, &atollv1.SetQuotaRequest{Name: rec.Name, Bytes: c.Meta.Quota})
	}
	if c.Meta.Schedule != "" && err == nil {
		_, err = r.opts.Control.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: rec.Name, Schedule: c.Meta.Schedule})
	}
	return err
}

func (r *Runner) fill(ctx context.Context, store *Store, j *job, rec catalog.Medium, c Copy) error {
	pages, err := r.opts.Media.WritePages(ctx, rec, c.Meta.Layout, mediaset.WriteOptions{})
	if errors.Is(err, mediaset.ErrMoved) {
		return fmt.Errorf("%v: %w", err, atoll.ErrBusy) // its primary makes the next attempt
	}
	if err != nil {
		return err
	}
	defer func() { _ = pages.Abort() }() // an incomplete medium has nothing to roll back
	if now, err := r.liveMedium(ctx, j); err != nil || settings.Incomplete.Of(now) == "" {
		return err
	}
	if err := r.deleteVersions(ctx, rec); err != nil {
		return err
	}
	if err := store.Restore(ctx, c.ID, pages, remote.RestoreOptions{Progress: j.progress}); err != nil {
		return err
	}
	memo := fmt.Sprintf("%s of %s from remote %s", c.Label(), c.Time.UTC().Format(time.RFC3339), j.Remote)
	_, err = pages.Commit(ctx, volume.BackupOptions{Name: c.Meta.VersionName, Memo: memo})
	return err
}

// deleteVersions deletes the version of an attempt that died in its commit. Its name would be in the way.
func (r *Runner) deleteVersions(ctx context.Context, rec catalog.Medium) error {
	o, err := r.opts.Media.Acquire(ctx, rec)
	if err != nil {
		return err
	}
	defer r.opts.Media.Put(o)
	for _, v := range mediaset.Visible(o.State()) {
		if err := o.DeleteProtected(ctx, v.Number); err != nil {
			return err
		}
	}
	return nil
}

// removeIncomplete deletes the medium of a restore that was given up.
func (r *Runner) removeIncomplete(ctx context.Context, j *job) error {
	rec, err := r.liveMedium(ctx, j)
	if err != nil || settings.Incomplete.Of(rec) == "" {
		return err
	}
	_, err = r.opts.Control.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: rec.Name, Now: true})
	return err
}
