package offsite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// propCopy is the property of a version that has the ID of the copy that it was restored from.
const propCopy = "atoll.copy"

// positionBegun is the position of a job that may have written to its medium, and cannot resume that version.
const positionBegun = "begun"

// versionRestore is one attempt to restore a medium with its earlier versions. The medium's
// versions are the record of its progress.
type versionRestore struct {
	*Runner
	store  *Store
	job    *job
	rec    catalog.Medium
	base   medium.Version              // base is the last version that was restored, if any.
	names  map[string]bool             // names has the version names that are taken.
	sum    remote.Progress             // sum adds up the copies that this attempt has read.
	clones map[string][]atoll.MediumID // clones has the media that wait for a version, by the ID of its copy.

	filled  bool // An earlier attempt has completed the medium, and this one only reports what it lacks.
	leftOut int  // leftOut counts the versions that could not be restored.
}

// fillVersions is fill for a job that wants a version for each copy up to last. It returns how many
// versions it has left out.
func (r *Runner) fillVersions(ctx context.Context, store *Store, j *job, rec catalog.Medium, last Copy) (int, error) {
	v := &versionRestore{Runner: r, store: store, job: j, rec: rec, names: map[string]bool{}, filled: settings.Incomplete.Of(rec) == ""}
	v.clones = map[string][]atoll.MediumID{}
	err := v.run(ctx, last)
	if errors.Is(err, mediaset.ErrMoved) {
		return 0, fmt.Errorf("%v: %w", err, atoll.ErrBusy) // The medium's primary makes the next attempt.
	}
	return v.leftOut, err
}

func (v *versionRestore) run(ctx context.Context, last Copy) error {
	list, err := v.store.Listing(ctx, last.Medium)
	if err == nil && len(list.media) == 0 { // The store has lost the marker that leads to a clone's family.
		list, err = v.store.Listing(ctx, "")
		list.media = filter(list.media, func(h history) bool { return h.source == last.Medium })
	}
	if err != nil {
		return err
	}
	restored, err := v.findRestored(ctx)
	if err != nil {
		return err
	}
	if err := v.beginAsClone(ctx, last.Meta.Layout); err != nil {
		return err
	}
	earlier, err := v.withOrigins(ctx, copiesToRestore(list.Copies(), last, v.job.RemoteJob), last)
	if err != nil {
		return err
	}
	pending := 0
	for i, c := range earlier {
		if restored[c.ID] {
			pending = i + 1
		}
	}
	v.lease(ctx, list)
	for i, c := range earlier {
		err := c.Restorable()
		switch {
		case restored[c.ID]:
			continue
		case err != nil:
		case i < pending && !c.Hidden || v.filled:
			err = errors.New("an earlier attempt could not read it")
		default:
			err = v.restoreVersion(ctx, c)
			skip := lostCopy(err) || c.Hidden && unusableBase(err)
			if err != nil && !skip {
				return err
			}
		}
		if err != nil && !c.Hidden {
			v.leftOut++
			v.job.note("left out the earlier version %s: %v", c.Label(), err)
		}
	}
	if err := v.restoreLast(ctx, last, restored[last.ID]); err != nil {
		return err
	}
	if err := v.deleteOrigins(ctx, earlier); err != nil || !v.job.Versions {
		return err
	}
	copies := append(earlier, last)
	if err := v.restoreMarks(ctx, copies, last.Meta.Marks); err != nil {
		return err
	}
	return v.restoreLocks(ctx, v.job, v.rec, copies, last.Meta.Marks)
}

// restoreLast restores the job's own copy. The clones of earlier versions do not depend on that.
func (v *versionRestore) restoreLast(ctx context.Context, last Copy, restored bool) error {
	if err := v.attachClones(ctx); err != nil {
		return err
	}
	if !v.filled && !restored {
		if err := v.restoreVersion(ctx, last); err != nil {
			return err
		}
	}
	if err := v.attachClones(ctx); err != nil {
		return err
	}
	return v.endAsClone(ctx)
}

func lostCopy(err error) bool {
	return errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, atoll.ErrNotExist)
}

// unusableBase reports whether a restore has to do without a copy that would only have saved space or time.
func unusableBase(err error) bool { return lostCopy(err) || errors.Is(err, objstore.ErrArchived) }

// earlierCopies returns one copy of each version before last, an intact one if there is any, given
// the oldest first. Of several versions with the same name, only the newest keeps it.
func earlierCopies(copies []Copy, last Copy) (earlier []Copy) {
	position := map[string]int{}
	for _, c := range copies {
		if c.Version == last.Version {
			break
		}
		if i, seen := position[c.Version]; !seen || c.Version == "" {
			position[c.Version], earlier = len(earlier), append(earlier, c)
		} else if earlier[i].Restorable() != nil {
			earlier[i] = c
		}
	}
	taken := map[string]bool{last.Meta.VersionName: true}
	for i, c := range slices.Backward(earlier) {
		if taken[c.Meta.VersionName] {
			earlier[i].Meta.VersionName = ""
		}
		taken[c.Meta.VersionName] = true
	}
	return earlier
}

// findRestored returns the IDs of the copies that other attempts have restored, and sets the base.
func (v *versionRestore) findRestored(ctx context.Context) (map[string]bool, error) {
	o, err := v.opts.Media.Acquire(ctx, v.rec)
	if err != nil {
		return nil, err
	}
	defer o.Release()
	if err := v.checkIncomplete(ctx); err != nil {
		return nil, err
	}
	restored := map[string]bool{}
	for _, version := range naming.Visible(o.State()) {
		if id := version.Props[propCopy]; id != v.job.CopyID || v.filled || v.job.Temporary {
			restored[id], v.names[version.Name], v.base = true, true, version
		} else if err := o.DeleteProtected(ctx, version.Number); err != nil { // An attempt died in its commit.
			return nil, err
		}
	}
	return restored, nil
}

// checkIncomplete ends the attempt if another one's commit has arrived. The next one finishes the job.
func (v *versionRestore) checkIncomplete(ctx context.Context) error {
	now, err := v.liveMedium(ctx, v.job)
	if err == nil && !v.filled && settings.Incomplete.Of(now) == "" {
		return fmt.Errorf("an earlier attempt has completed %q meanwhile: %w", now.Name, atoll.ErrConflict)
	}
	return err
}

// lease keeps retention from the job's copies, if the store can be written. The leader renews and
// releases the leases.
func (v *versionRestore) lease(ctx context.Context, list Listing) {
	for _, id := range list.neededBy(v.job.RemoteJob) {
		if v.store.Lease(ctx, id, uint64(v.rec.ID)) != nil {
			return // The user was warned when the job began.
		}
	}
}

// restoreVersion makes the next version, from the changes since the base if it can.
func (v *versionRestore) restoreVersion(ctx context.Context, c Copy) error {
	err := v.write(ctx, c, v.base)
	if v.base.Number != 0 && unusableBase(err) { // The store may have lost only the base's copy.
		err = v.write(ctx, c, medium.Version{})
	}
	if remote.FoundDamage(err) {
		v.recordDamage(ctx, v.store, c.Medium, c.ID)
	}
	return err
}

func (v *versionRestore) write(ctx context.Context, c Copy, base medium.Version) error {
	prefix := c.ID + " "
	if v.base.Number != 0 {
		prefix = fmt.Sprintf("%s/%d ", c.ID, base.Number)
	}
	position, resume := strings.CutPrefix(v.job.Position, prefix)
	if !resume {
		position = ""
		if err := v.savePosition(ctx, positionBegun); err != nil {
			return err
		}
	}
	pages, err := ingest.WritePages(ctx, v.opts.Media, v.rec, c.Meta.Layout, ingest.WriteOptions{Base: base.Number, Resume: resume})
	if err != nil {
		return err
	}
	defer func() { _ = pages.Abort() }() // If a rollback fails, the next open repeats it.
	if err := v.checkIncomplete(ctx); err != nil {
		return err
	}
	before := v.sum
	progress := func(p remote.Progress) {
		v.sum = remote.Progress{Done: before.Done + p.Done, Total: before.Done + p.Total, Transferred: before.Transferred + p.Transferred}
		v.job.progress(v.sum)
	}
	save := func(position string) error { return v.savePosition(ctx, prefix+position) }
	resumed, err := restorePages(ctx, v.store, base.Props[propCopy], c.ID, pages, remote.RestoreOptions{Progress: progress, Resume: position}, save)
	if err != nil {
		return err
	}
	if resumed > 0 {
		v.job.note("resumed after %s", atoll.HumanSize(resumed))
	}
	return v.commit(ctx, c, pages)
}

func (v *versionRestore) savePosition(ctx context.Context, position string) error {
	v.job.Position = position
	_, err := v.update(ctx, v.job.RemoteJob, func(rec *catalog.RemoteJob) { rec.Position = position })
	return err
}

// commit makes the version of a copy. The job's own copy also completes the medium.
func (v *versionRestore) commit(ctx context.Context, c Copy, pages *ingest.PageWriter) error {
	opts := volume.BackupOptions{Memo: restoreMemo(c, v.job.Remote), Props: map[string]string{propCopy: c.ID}}
	if !v.names[c.Meta.VersionName] {
		opts.Name = c.Meta.VersionName
	}
	commit := pages.CommitIntermediate
	if c.ID == v.job.CopyID && !v.job.Temporary {
		commit = pages.Commit
	}
	version, err := commit(ctx, opts)
	if err == nil {
		v.base = version
	}
	return err
}
