package offsite

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/settings"
)

const (
	leadEvery = time.Second
	// refreshBatch is how many records the leader compares with their media in one pass.
	refreshBatch = 20
	// maxClockSkew is how far in the future a recorded time may be.
	maxClockSkew = time.Minute
	// keepEnded is how long an ended job is kept, unless a schedule made it and all went well.
	keepEnded = 24 * time.Hour
	// Beyond manyJobs, ended jobs are kept only until their clients have seen them.
	manyJobs    = 1000
	keepBriefly = 10 * time.Minute
)

// lead does the leader's part until ctx ends. It is harmless if two servers both believe that they lead.
func (r *Runner) lead(ctx context.Context) {
	var stale []catalog.RemoteCopyKey // These records are not yet refreshed in this round.
	for {
		changed, st := r.cat.Changed(), r.cat.State()
		var later <-chan time.Time
		if len(st.Remotes)+len(st.RemoteCopies)+len(st.RemoteJobs) > 0 {
			changed, later = nil, time.After(leadEvery)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			continue
		case <-later:
		}
		if st = r.cat.State(); !r.opts.Leads() || st.Restored != nil {
			continue
		}
		if len(stale) == 0 {
			stale = slices.Collect(maps.Keys(st.RemoteCopies))
		}
		pass, done := context.WithTimeout(ctx, time.Minute)
		err := errors.Join(r.startScheduled(pass, st), r.forgetJobs(pass, st, time.Now()))
		err = errors.Join(err, r.startRetention(pass, st), r.startScrubs(pass, st, time.Now()))
		for i := 0; i < refreshBatch && len(stale) > 0; i++ {
			err, stale = errors.Join(err, r.refresh(pass, stale[0])), stale[1:]
		}
		done()
		if err != nil && ctx.Err() == nil {
			r.opts.Log.Warn("upkeep of remotes failed; retrying", "err", err)
		}
	}
}

// startScheduled adds a job for each version that a schedule wants copied. While a medium's copy
// runs, newer versions replace each other, so a slow store gets fewer copies and no backlog.
// A group waits for all of the one before, or its media would skip different versions.
func (r *Runner) startScheduled(ctx context.Context, st *catalog.State) error {
	copying := copyingNow(st, func(catalog.RemoteJob) bool { return true })
	running := map[[2]string]string{} // This maps a remote and a series to a group.
	for _, j := range st.RemoteJobs {
		if holdsUp(j) {
			running[[2]string{j.Remote, j.Group.Series}] = j.Group.ID
		}
	}
	for key, c := range st.RemoteCopies {
		group := running[[2]string{key.Remote, c.WantedGroup.Series}]
		if !c.Scheduled || c.Wanted == 0 || c.Trashed || copying[key] || group != "" && group != c.WantedGroup.ID {
			continue
		}
		_, err := r.cat.AddRemoteJob(ctx, catalog.RemoteJob{
			Kind: catalog.JobCopy, Remote: key.Remote, Medium: key.Medium, Name: c.Name, Version: c.Wanted, Scheduled: true,
			Group: c.WantedGroup, Process: Primary(ctx, r.cat, key.Medium),
		})
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (r *Runner) forgetJobs(ctx context.Context, st *catalog.State, now time.Time) error {
	unfinished, err := unfinishedRestores(ctx, r.cat, st)
	if err != nil {
		return err
	}
	keep := keepEnded
	if len(st.RemoteJobs) > manyJobs {
		keep = keepBriefly
	}
	for id, j := range st.RemoteJobs {
		if resumable(j) && unfinished[id] != "" {
			continue
		}
		if !j.Active() && (j.Scheduled && j.Error == "" || now.Sub(j.Ended) > keep) {
			if err := r.cat.RemoveRemoteJob(ctx, id); err != nil {
				return err
			}
		}
	}
	return nil
}

// refresh brings a record up to date with its medium's name, state and schedule.
func (r *Runner) refresh(ctx context.Context, key catalog.RemoteCopyKey) error {
	st := r.cat.State()
	c, is := st.RemoteCopies[key]
	if !is {
		return nil
	}
	rec, err := r.cat.Medium(ctx, key.Medium)
	if errors.Is(err, atoll.ErrNotExist) || err == nil && rec.State != catalog.MediumLive && rec.State != catalog.MediumTrashed {
		return r.cat.RemoveRemoteCopy(ctx, key)
	}
	if err != nil {
		return err
	}
	interval, _ := IntervalOf(rec) // Without a schedule the last interval stays, and the copy becomes overdue.
	trashed, rescheduled := rec.State == catalog.MediumTrashed, c.Scheduled && interval != 0 && interval != c.Interval
	store, known := st.Remotes[key.Remote]
	misdated := store.IsStore() && rewind(&c, time.Now())
	current := c.Name == rec.Name && c.Owner == rec.Owner && c.Trashed == trashed
	if known && current && !rescheduled && !misdated {
		return nil
	}
	_, err = r.cat.UpdateRemoteCopy(ctx, rec, key.Remote, func(now *catalog.RemoteCopy) {
		if rescheduled && now.Scheduled {
			now.Interval = interval
		}
		if misdated {
			rewind(now, time.Now())
		}
		if c.Trashed && !trashed {
			now.Since = time.Now().UTC()
		}
	})
	if errors.Is(err, atoll.ErrNotExist) {
		return r.cat.RemoveRemoteCopy(ctx, key)
	}
	return err
}

// rewind resets the times that a fast clock has recorded, and reports whether there were any. They
// would keep a copy from becoming overdue.
func rewind(c *catalog.RemoteCopy, now time.Time) (changed bool) {
	for _, t := range []*time.Time{&c.Since, &c.Last.Time, &c.Last.Finished} {
		if t.Sub(now) > maxClockSkew {
			*t, changed = now.UTC(), true
		}
	}
	return changed
}

// IntervalOf returns how often a medium's schedule makes a version, or ErrInvalid if it has none.
func IntervalOf(rec catalog.Medium) (time.Duration, error) {
	rules, err := settings.ParseSchedule(settings.Of(rec).Schedule)
	if err == nil && len(rules) == 0 {
		err = fmt.Errorf("%q has no schedule: %w", rec.Name, atoll.ErrInvalid)
	}
	return settings.Interval(rules), err
}
