package offsite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// startScrubs adds a verification for each store whose scrub is due.
func (r *Runner) startScrubs(ctx context.Context, st *catalog.State, now time.Time) error {
	running := map[string]bool{}
	for _, j := range st.RemoteJobs.All() {
		if j.Scrub != nil && j.Active() {
			running[j.Remote] = true
		}
	}
	for name, rec := range st.Remotes {
		if running[name] || !rec.ScrubDue(now) {
			continue
		}
		_, percent, _ := rec.ScrubSchedule()
		sample := &catalog.ScrubSample{From: rec.Scrub.Next, Percent: percent}
		_, err := r.cat.AddRemoteJob(ctx, catalog.RemoteJob{Kind: catalog.JobVerify, Remote: name, Scrub: sample})
		if err == nil {
			_, err = r.cat.UpdateRemote(ctx, name, func(rec *catalog.Remote) { rec.Scrub.Started = now.UTC() })
		}
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

// recordVerification keeps the outcome of a job in its remote's record, if it was to verify the whole store.
func (r *Runner) recordVerification(ctx context.Context, j catalog.RemoteJob, failure error) {
	if j.Kind != catalog.JobVerify || j.Source != "" || j.CopyID != "" || j.Cancel {
		return
	}
	_, err := r.cat.UpdateRemote(ctx, j.Remote, func(rec *catalog.Remote) {
		rec.Scrub.Ended, rec.Scrub.Error = time.Now().UTC(), ""
		if failure != nil {
			rec.Scrub.Error = fmt.Sprintf("%.500s", failure)
		}
		completed := failure == nil || errors.Is(failure, atoll.ErrCorrupt) || errors.Is(failure, objstore.ErrArchived)
		if j.Scrub != nil && completed {
			rec.Scrub.Next = (j.Scrub.From + j.Scrub.Percent) % 100
		}
	})
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		r.opts.Log.Warn("verification of a remote not recorded", "task", j.ID, "err", err)
	}
}
