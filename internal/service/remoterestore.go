package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/ingest"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/naming"
	"github.com/atollstore/atoll/internal/offsite"
	"github.com/atollstore/atoll/internal/settings"
)

// RestoreFromRemote implements api.Remotes. Named copies are all checked before the first is
// started. With q.All, what cannot be restored is left out with a note.
func (b *Backend) RestoreFromRemote(ctx context.Context, q *atollv1.RestoreFromRemoteRequest) (*atollv1.RemoteTasks, error) {
	if q.All == (len(q.Copies) > 0) || q.NewName != "" && len(q.Copies) != 1 {
		return nil, fmt.Errorf("restore: want either copies or all, and a new name only for a single copy: %w", atoll.ErrInvalid)
	}
	if err := cmp.Or(checkCount(len(q.Copies), 0), checkRemoteRate(q.Rate)); err != nil {
		return nil, err
	}
	if q.Redundancy != "" {
		if _, err := b.redundancy(q.Redundancy, 0); err != nil {
			return nil, err
		}
	}
	out := &atollv1.RemoteTasks{}
	copies, err := b.chooseCopies(ctx, q, out)
	if err != nil {
		return nil, err
	}
	for _, c := range copies {
		err := b.startRestore(ctx, q, c, out)
		switch {
		case err == nil:
		case q.All && errors.Is(err, atoll.ErrExist):
			out.Notes = append(out.Notes, fmt.Sprintf("%s is left as it is: the name is in use", c.Meta.Name))
		case q.All && ctx.Err() == nil:
			out.Omitted++
			out.Notes = append(out.Notes, fmt.Sprintf("left out: %s: %v", c.Label(), err))
		default:
			return nil, err
		}
	}
	return out, nil
}

// chooseCopies returns the copies that a request asks for.
func (b *Backend) chooseCopies(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, out *atollv1.RemoteTasks) (copies []offsite.Copy, err error) {
	list, err := b.listStore(ctx, q.Remote)
	if err != nil {
		return nil, err
	}
	if q.At != nil {
		list = list.Until(q.At.AsTime())
	}
	if q.All {
		if len(list.Copies) == 0 {
			return nil, fmt.Errorf("remote %q has no copies to restore: %w", q.Remote, atoll.ErrNotExist)
		}
		copies, omitted, notes := list.NewestOfAll()
		out.Omitted, out.Notes = int32(len(omitted)), append(omitted, notes...)
		return copies, nil
	}
	for _, spec := range q.Copies {
		c, err := list.Newest(spec)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(copies, func(other offsite.Copy) bool { return other.Meta.Name == c.Meta.Name }) {
			return nil, fmt.Errorf("two copies would both be restored as %q: %w", c.Meta.Name, atoll.ErrInvalid)
		}
		if _, err := b.checkRestoreTarget(ctx, cmp.Or(q.NewName, c.Meta.Name), cmp.Or(c.Meta.Owner, catalog.Root)); err != nil {
			return nil, err
		}
		copies = append(copies, c)
	}
	return copies, nil
}

// checkRestoreTarget returns ErrExist unless the name is free or belongs to a medium that a restore
// has left incomplete, whose ID is then abandoned. It returns ErrDenied if the name is reserved for a
// user other than owner.
func (b *Backend) checkRestoreTarget(ctx context.Context, name, owner string) (abandoned atoll.MediumID, err error) {
	if err := catalog.ValidateName(name); err != nil {
		return 0, err
	}
	jobs := b.cat.State().RemoteJobs // The jobs are read first, so that a restore that ends meanwhile does not look abandoned.
	rec, err := b.cat.MediumByName(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) {
		return 0, b.CheckReserved(ctx, name, owner)
	}
	if err != nil {
		return 0, err
	}
	unfinished := settings.Incomplete.Of(rec) != "" && settings.Mirror.Of(rec) == ""
	for _, j := range jobs {
		unfinished = unfinished && !(j.Medium == rec.ID && j.Active())
	}
	if unfinished {
		return rec.ID, b.CheckReserved(ctx, name, owner)
	}
	return 0, api.WithHint(fmt.Errorf("%s: %w", naming.Called(rec), atoll.ErrExist), "a restore never overwrites; choose another name with --as")
}

// startRestore creates the medium for a copy, and adds the task that fills it to out.
func (b *Backend) startRestore(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c offsite.Copy, out *atollv1.RemoteTasks) error {
	m := catalog.Medium{Name: cmp.Or(q.NewName, c.Meta.Name), Owner: cmp.Or(c.Meta.Owner, catalog.Root)}
	abandoned, err := b.checkRestoreTarget(ctx, m.Name, m.Owner)
	if err == nil && abandoned != 0 {
		_, err = b.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: m.Name, Id: abandoned.String(), Now: true})
	}
	if err = cmp.Or(err, catalog.CheckUserName(m.Owner), ingest.Incomplete(b.cat, &m, c.Meta.Layout, "remote "+q.Remote)); err != nil {
		return err
	}
	asked, notes := c.Meta.Settings(), []string(nil)
	if asked.Redundancy, err = b.redundancy(cmp.Or(q.Redundancy, c.Meta.Redundancy), 0); err != nil {
		if asked.Redundancy, err = b.redundancy("", 0); err != nil {
			return err
		}
		notes = append(notes, fmt.Sprintf("%s gets %s: there are too few nodes for its %s", m.Name, asked.Redundancy.Redundancy(), c.Meta.Redundancy))
	}
	if c.Meta.Encrypted && !b.volumes.MediumOptions().Encrypts() {
		notes = append(notes, fmt.Sprintf("%s was encrypted at rest, and is not here: this cluster has no key", m.Name))
	}
	if err := settings.Create(&m, asked, c.Meta.Properties); err != nil {
		return err
	}
	rec, err := medium.Create(ctx, b.volumes.MediumOptions(), m)
	if err != nil {
		return naming.Named(naming.Taken("restore "+naming.KindName(m.Kind), m.Name, err), m)
	}
	started, err := b.startJobs(ctx, catalog.RemoteJob{
		Kind: catalog.JobRestore, Remote: q.Remote, Medium: rec.ID, Name: rec.Name, Version: c.Meta.Version, CopyID: c.ID, Rate: q.Rate, Total: c.Meta.Used,
	})
	if err != nil {
		return err
	}
	out.Tasks, out.Notes = append(out.Tasks, started.Tasks...), append(out.Notes, notes...)
	return nil
}
