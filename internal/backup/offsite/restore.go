package offsite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// saveEvery is how often a restore flushes its medium and records its position.
const saveEvery = 5 * time.Second

// restore fills an incomplete medium from a copy, and gives it the settings that would have been
// in the way. Another attempt resumes.
func (r *Runner) restore(ctx context.Context, store *Store, j *job) error {
	rec, err := r.liveMedium(ctx, j)
	if j.Temporary && errors.Is(err, atoll.ErrNotExist) { // An earlier attempt has got to the end.
		return nil
	}
	if err == nil {
		err = r.checkParent(j, rec)
	}
	if err != nil {
		return err
	}
	stored, err := store.Stat(ctx, j.CopyID)
	if err != nil {
		return err
	}
	stored.Damaged = stored.Damaged && !j.AllowHoles
	c := describe(stored)
	if err := c.Restorable(); err != nil {
		return err
	}
	leftOut := 0
	if j.Versions || j.Shared {
		leftOut, err = r.fillVersions(ctx, store, j, rec, c)
	} else if settings.Incomplete.Of(rec) != "" { // Otherwise an earlier attempt has filled the medium.
		err = r.fill(ctx, store, j, rec, c)
	}
	if j.Temporary && (err == nil || unusableBase(err)) { // Its clones report what that means for them.
		return r.removeIncomplete(ctx, j)
	}
	if err == nil && !j.Versions { // Otherwise fillVersions has done it.
		err = r.restoreLocks(ctx, j, rec, []Copy{c}, c.Meta.Marks)
	}
	if err != nil {
		return err
	}
	if c.Meta.Quota > 0 {
		_, err = r.opts.Records.SetQuota(ctx, &atollv1.SetQuotaRequest{Name: rec.Name, Bytes: c.Meta.Quota})
	}
	if c.Meta.Schedule != "" && err == nil {
		_, err = r.opts.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: rec.Name, Schedule: c.Meta.Schedule})
	}
	if leftOut > 0 && err == nil {
		return fmt.Errorf("%q is restored, but without %d of its earlier versions: %w", rec.Name, leftOut, atoll.ErrCorrupt)
	}
	return err
}

func (r *Runner) fill(ctx context.Context, store *Store, j *job, rec catalog.Medium, c Copy) error {
	// The medium was made for this job, so whatever it holds is of this copy.
	pages, err := ingest.WritePages(ctx, r.opts.Media, rec, c.Meta.Layout, ingest.WriteOptions{Resume: true})
	if errors.Is(err, mediaset.ErrMoved) {
		return fmt.Errorf("%v: %w", err, atoll.ErrBusy) // The medium's primary makes the next attempt.
	}
	if err == nil {
		defer func() { _ = pages.Abort() }() // An incomplete medium has nothing to roll back.
	}
	if now, err := r.liveMedium(ctx, j); err != nil || settings.Incomplete.Of(now) == "" {
		return err // err is nil if an earlier attempt's commit has arrived meanwhile.
	}
	if err != nil {
		return err
	}
	// The name of a version from an attempt that died in its commit would be in the way.
	if err := r.deleteVersions(ctx, rec, func(medium.Version) bool { return true }); err != nil {
		return err
	}
	if j.AllowHoles {
		return r.salvage(ctx, store, j, rec, c, pages)
	}
	resumed, err := restorePages(ctx, store, "", c.ID, pages, remote.RestoreOptions{Progress: j.progress, Resume: j.Position}, func(position string) error {
		_, err := r.update(ctx, j.RemoteJob, func(rec *catalog.RemoteJob) { rec.Position = position })
		return err
	})
	if remote.FoundDamage(err) {
		r.recordDamage(ctx, store, c.Medium, c.ID)
		return withHolesHint(err, j.Remote)
	}
	if err != nil {
		return err
	}
	if resumed > 0 {
		j.note("resumed after %s", atoll.HumanSize(resumed))
	}
	_, err = pages.Commit(ctx, volume.BackupOptions{Name: c.Meta.VersionName, Memo: restoreMemo(c, j.Remote)})
	return err
}

func restoreMemo(c Copy, remote string) string {
	return fmt.Sprintf("%s of %s from remote %s", c.Label(), c.Time.UTC().Format(time.RFC3339), remote)
}

// pageSink is the part of a mediaset.PageWriter that a restore writes to.
type pageSink interface {
	remote.ChangeSink
	Flush(context.Context) error
	Allocated(context.Context) (int64, error)
}

// restorePages writes a copy's pages, or those that differ from the copy base, and has save record
// positions that are durable. It returns how many bytes it did not have to write again.
func restorePages(ctx context.Context, store *Store, base, id string, pages pageSink, o remote.RestoreOptions, save func(position string) error) (int64, error) {
	var saved time.Time
	// The position is saved under the job's context, so that another pack's failure does not lose it.
	o.Reached = func(_ context.Context, position string) error {
		if time.Since(saved) < saveEvery {
			return nil
		}
		if err := pages.Flush(ctx); err != nil {
			return err
		}
		saved = time.Now()
		return save(position)
	}
	restore := func() (remote.RestoreResult, error) {
		if base != "" {
			return store.RestoreChanges(ctx, base, id, pages, o)
		}
		return store.Restore(ctx, id, pages, o)
	}
	result, err := restore()
	if err != nil || result.Resumed == 0 {
		return 0, err
	}
	// A forced recovery can take flushed pages from a medium. No page of a copy is a hole, so that shows.
	if have, err := pages.Allocated(ctx); err != nil || have == result.Bytes {
		return result.Resumed, err
	}
	o.Resume = ""
	_, err = restore()
	return 0, err
}

func (r *Runner) deleteVersions(ctx context.Context, rec catalog.Medium, selected func(medium.Version) bool) error {
	o, err := r.opts.Media.Acquire(ctx, rec)
	if err != nil {
		return err
	}
	defer o.Release()
	for _, v := range filter(naming.Visible(o.State()), selected) {
		if err := o.DeleteProtected(ctx, v.Number); err != nil {
			return err
		}
	}
	return nil
}

// removeIncomplete deletes the medium of a restore that was canceled or temporary.
func (r *Runner) removeIncomplete(ctx context.Context, j *job) error {
	rec, err := r.liveMedium(ctx, j)
	if err != nil || settings.Incomplete.Of(rec) == "" {
		return err
	}
	_, err = r.opts.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: rec.Name, Id: rec.ID.String(), Now: true})
	return err
}
