package service

import (
	"context"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/offsite"
)

// resumeRestore continues the failed restore of an incomplete medium, and adds its task to out. It
// reports false if there is none, or if q asks for another copy or redundancy.
func (b *Backend) resumeRestore(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c offsite.Copy, id atoll.MediumID, out *atollv1.RemoteTasks) (bool, error) {
	rec, err := b.cat.Medium(ctx, id)
	if err != nil {
		return false, err
	}
	if q.Redundancy != "" {
		if asked, err := b.redundancy(q.Redundancy, 0); err != nil || asked.Redundancy() != rec.Policy.Redundancy() {
			return false, err
		}
	}
	versions, markedOnly := b.versionsToRestore(q, c)
	j, err := offsite.ResumeRestore(ctx, b.cat, catalog.RemoteJob{
		Remote: q.Remote, Medium: id, Name: rec.Name, CopyID: c.ID, Rate: q.Rate, AllowHoles: q.AllowHoles, Versions: versions, MarkedOnly: markedOnly,
	})
	if err != nil {
		return false, unlessMissing(err)
	}
	out.Tasks = append(out.Tasks, jobTask(j))
	return true, nil
}
