package service

import (
	"context"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// resumeRestore continues the failed restore of an incomplete medium, and adds its task to out. It
// reports false if there is none, or if q asks for another copy or redundancy.
func (b *Backend) resumeRestore(ctx context.Context, q *atollv1.RestoreFromRemoteRequest, c offsite.Copy, id atoll.MediumID, families *offsite.Families, out *atollv1.RemoteTasks) (bool, error) {
	rec, err := b.cat.Medium(ctx, id)
	if err != nil {
		return false, err
	}
	if q.Redundancy != "" {
		if asked, err := b.redundancy(q.Redundancy, 0); err != nil || asked.Redundancy() != rec.Policy.Redundancy() {
			return false, err
		}
	}
	j, err := offsite.ResumeRestore(ctx, b.cat, b.restoreJob(q, c, rec, families))
	if err != nil {
		return false, unlessMissing(err)
	}
	families.Add(j, c)
	out.Tasks = append(out.Tasks, jobTask(j))
	return true, nil
}
