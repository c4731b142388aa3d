package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// A parent's job restores the origins of the jobs that wait for it as earlier versions, and makes
// their empty media clones of those. Each of these jobs then writes what differs from its origin.

func byVersion(a, b Copy) int { return cmp.Compare(a.Meta.Version, b.Meta.Version) }

// intactCopies returns those of one medium's copies that can be restored, the oldest version first.
func (s *Store) intactCopies(ctx context.Context, ids []string) (copies []Copy, _ error) {
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		c, err := s.intactCopy(ctx, id)
		if err != nil {
			return nil, err
		}
		if c.ID != "" {
			copies = append(copies, c)
		}
	}
	slices.SortStableFunc(copies, byVersion)
	return copies, nil
}

// withOrigins adds to the earlier copies those that the waiting clones need, and sets v.clones.
func (v *versionRestore) withOrigins(ctx context.Context, earlier []Copy, last Copy) ([]Copy, error) {
	var ids []string
	waiting := map[string][]atoll.MediumID{}
	for _, j := range v.cat.State().RemoteJobs.All() {
		if j.Parent == v.job.ID && j.Active() {
			ids, waiting[j.Origin] = append(ids, j.Origin), append(waiting[j.Origin], j.Medium)
		}
	}
	origins, err := v.store.intactCopies(ctx, ids)
	all := append(earlier, last)
	for _, origin := range origins {
		i := slices.IndexFunc(all, func(c Copy) bool { return c.Version == origin.Version && c.Restorable() == nil })
		if i < 0 {
			origin.Meta.VersionName = "" // The name may have gone to another version.
			i = slices.IndexFunc(all, func(c Copy) bool { return c.ID == last.ID || byVersion(c, origin) > 0 })
			all = slices.Insert(all, i, origin)
		}
		v.clones[all[i].ID] = append(v.clones[all[i].ID], waiting[origin.ID]...)
	}
	return all[:len(all)-1], err
}

// attachClones gives their parent to the waiting clones whose origins are restored.
func (v *versionRestore) attachClones(ctx context.Context) error {
	if len(v.clones) == 0 {
		return nil
	}
	o, err := v.opts.Media.Acquire(ctx, v.rec)
	if err != nil {
		return err
	}
	defer o.Release()
	if err := o.Volume().Settled(ctx); err != nil {
		return err
	}
	for _, version := range naming.Visible(o.State()) {
		for _, clone := range v.clones[version.Props[propCopy]] {
			err := v.attach(ctx, clone, version)
			if err != nil && !errors.Is(err, atoll.ErrNotExist) && !errors.Is(err, atoll.ErrInvalid) { // Its own job says so.
				return err
			}
		}
		delete(v.clones, version.Props[propCopy])
	}
	return nil
}

func (v *versionRestore) attach(ctx context.Context, clone atoll.MediumID, to medium.Version) error {
	pin, err := medium.OpenView(ctx, v.opts.Media.MediumOptions(), v.rec.ID, medium.VersionSpec{Number: to.Number})
	if err != nil {
		return err
	}
	defer func() { _ = pin.Close(context.WithoutCancel(ctx)) }() // The session retries.
	return v.cat.SetParent(ctx, clone, v.rec.ID, to.Number, to.Size)
}

// deleteOrigins deletes the versions that were restored only for clones, whose pins keep the data.
// Their owner may have deleted them long ago.
func (v *versionRestore) deleteOrigins(ctx context.Context, earlier []Copy) error {
	origins := filter(earlier, func(c Copy) bool { return c.Hidden })
	if len(origins) == 0 || v.job.Temporary {
		return nil
	}
	return v.deleteVersions(ctx, v.rec, func(x medium.Version) bool {
		return slices.ContainsFunc(origins, func(c Copy) bool { return c.ID == x.Props[propCopy] })
	})
}

// checkParent ends the job of a clone whose parent's restore has failed and can resume. After damage or
// a cancellation, the clone goes on without it.
func (r *Runner) checkParent(j *job, rec catalog.Medium) error {
	if j.Parent == "" || rec.Parent != nil {
		return nil
	}
	parent := r.cat.State().RemoteJob(j.Parent)
	lost := parent.ErrorKind == api.KindName(atoll.ErrCorrupt) || parent.ErrorKind == api.KindName(atoll.ErrNotExist)
	if resumable(parent) && !lost {
		return finalError{fmt.Errorf("the restore of its parent %q has failed: %w", parent.Name, atoll.ErrUnavailable)}
	}
	j.note("%s is restored in full: the version that it was cloned from is not available", rec.Name)
	return nil
}

// beginAsClone makes what an unwritten clone has inherited its first version, and so the base of the next.
func (v *versionRestore) beginAsClone(ctx context.Context, layout ingest.Layout) error {
	written := v.filled || v.base.Number != 0 || v.job.Position != ""
	if v.rec.Parent == nil || written {
		return nil
	}
	if !v.opts.Media.CloseID(ctx, v.rec.ID) { // It may have been open since before it got its parent.
		return fmt.Errorf("%q is in use: %w", v.rec.Name, atoll.ErrBusy)
	}
	layout.Size, layout.ImageSize = v.rec.Size, ""
	pages, err := ingest.WritePages(ctx, v.opts.Media, v.rec, layout, ingest.WriteOptions{Resume: true})
	if err != nil {
		return err
	}
	v.base, err = pages.CommitIntermediate(ctx, volume.BackupOptions{Props: map[string]string{propCopy: v.job.Origin}})
	return err
}

// endAsClone deletes the version of beginAsClone.
func (v *versionRestore) endAsClone(ctx context.Context) error {
	if v.rec.Parent == nil {
		return nil
	}
	return v.deleteVersions(ctx, v.rec, func(x medium.Version) bool { return x.Props[propCopy] == v.job.Origin })
}
