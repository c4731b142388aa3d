package offsite

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// resumable reports whether a job is a restore that failed after it had made progress.
func resumable(j catalog.RemoteJob) bool {
	failed := !j.Active() && j.Error != "" && !j.Cancel
	progressed := j.Position != "" || j.Versions || j.Shared
	return j.Kind == catalog.JobRestore && failed && progressed
}

// unfinishedRestores returns the IDs of the copies that restores still need, by job. A failed restore
// needs its copy while its incomplete medium exists.
func unfinishedRestores(ctx context.Context, cat *catalog.Catalog, st *catalog.State) (map[string]string, error) {
	copies := map[string]string{}
	var failed []catalog.RemoteJob
	var ids []atoll.MediumID
	for id, j := range st.RemoteJobs.All() {
		switch {
		case j.Kind != catalog.JobRestore:
		case j.Active():
			copies[id] = j.CopyID
		case j.Error != "" && !j.Cancel:
			failed, ids = append(failed, *j), append(ids, j.Medium)
		}
	}
	if len(failed) == 0 {
		return copies, nil
	}
	media, err := cat.MediaOf(ctx, ids)
	for _, j := range failed {
		if rec := media[j.Medium]; rec.State == catalog.MediumLive && settings.Incomplete.Of(rec) != "" {
			copies[j.ID] = j.CopyID
		}
	}
	return copies, err
}

// neededBy returns the IDs of a restore's copy, and of the earlier ones that it reads and retention could delete.
func (l Listing) neededBy(j catalog.RemoteJob) []string {
	ids := []string{j.CopyID}
	if !j.Versions {
		return ids
	}
	for _, h := range l.media {
		if last, found := h.copyByID(j.CopyID); found {
			for _, c := range filter(copiesToRestore(h.copies, last, j), func(c Copy) bool { return c.Meta.Scheduled || c.Meta.ForMark }) {
				ids = append(ids, c.ID)
			}
		}
	}
	return ids
}

// copiesToLease is neededBy without a listing at hand. If the job's copy is lost, the leases on the
// earlier ones are left to expire.
func (s *Store) copiesToLease(ctx context.Context, j catalog.RemoteJob) ([]string, error) {
	var list Listing
	if j.Versions {
		last, err := s.Stat(ctx, j.CopyID)
		if err == nil {
			list, err = s.Listing(ctx, last.Medium)
		}
		if err != nil && !lostCopy(err) {
			return nil, err
		}
	}
	return list.neededBy(j), nil
}

// ResumeRestore restarts the failed job that restored want's copy into want's medium, with want's
// remote and rate. It returns ErrNotExist if there is none.
func ResumeRestore(ctx context.Context, cat *catalog.Catalog, want catalog.RemoteJob) (catalog.RemoteJob, error) {
	for id, failed := range cat.State().RemoteJobs.All() {
		same := failed.Medium == want.Medium && failed.CopyID == want.CopyID && failed.Versions == want.Versions && failed.MarkedOnly == want.MarkedOnly
		holesOverOtherData := failed.Shared && want.AllowHoles
		abandoned := !failed.Active() && !resumable(*failed)
		if !same || holesOverOtherData || abandoned {
			continue
		}
		primary := Primary(ctx, cat, want.Medium)
		return cat.UpdateRemoteJob(ctx, id, func(j *catalog.RemoteJob) error {
			if resumable(*j) { // Otherwise another caller has just resumed it.
				j.Remote, j.Name, j.Rate, j.Process = want.Remote, want.Name, want.Rate, primary
				j.Ended, j.NotBefore, j.Failures = time.Time{}, time.Time{}, 0
				j.Notes, j.Error, j.ErrorKind, j.Hint = nil, "", "", ""
				j.AllowHoles, j.Loss = want.AllowHoles, nil
				if j.Shared {
					j.Parent, j.NotBefore = "", want.NotBefore
				}
			}
			return nil
		})
	}
	return want, fmt.Errorf("failed restore of %q: %w", want.Name, atoll.ErrNotExist)
}

// noteIncomplete tells the user what a failed restore has left.
func (r *Runner) noteIncomplete(ctx context.Context, j *job) error {
	rec, err := r.liveMedium(ctx, j)
	if err == nil && settings.Incomplete.Of(rec) != "" {
		j.note("%s stays incomplete: restore the same copy (version %d) again to resume, or remove the medium", rec.Name, j.Version)
	}
	return err
}
