package offsite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

const (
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

// upkeep forgets old jobs, starts retention, scrubs and locking, and refreshes some records of copies.
func (r *Runner) upkeep(ctx context.Context) error {
	st := r.cat.State()
	if len(r.stale) == 0 {
		for key := range st.RemoteCopies.All() {
			r.stale = append(r.stale, key)
		}
	}
	now := r.cat.Clock().Now()
	err := errors.Join(r.startLocks(ctx, st, now), r.forgetJobs(ctx, st, now), r.startRetention(ctx, st), r.startScrubs(ctx, st, now))
	for i := 0; i < refreshBatch && len(r.stale) > 0; i++ {
		err, r.stale = errors.Join(err, r.refresh(ctx, r.stale[0])), r.stale[1:]
	}
	return err
}

func (r *Runner) forgetJobs(ctx context.Context, st *catalog.State, now time.Time) error {
	unfinished, err := unfinishedRestores(ctx, r.cat, st)
	if err != nil {
		return err
	}
	keep := keepEnded
	if st.RemoteJobs.Len() > manyJobs {
		keep = keepBriefly
	}
	for id, j := range st.RemoteJobs.All() {
		if resumable(*j) && unfinished[id] != "" {
			continue
		}
		routine := j.Scheduled && j.Error == ""
		if !j.Active() && (routine || now.After(r.cat.Clock().Read().Deadline(j.Ended, j.Ended.Add(keep)))) {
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
	c, is := st.RemoteCopies.Lookup(key)
	if !is {
		return nil
	}
	rec, err := r.cat.Medium(ctx, key.Medium)
	deleted := err == nil && rec.State != catalog.MediumLive && rec.State != catalog.MediumTrashed
	if errors.Is(err, atoll.ErrNotExist) || deleted {
		return r.cat.RemoveRemoteCopy(ctx, key)
	}
	if err != nil {
		return err
	}
	interval, _ := IntervalOf(rec) // Without a schedule the last interval stays, and the copy becomes overdue.
	trashed, rescheduled := rec.State == catalog.MediumTrashed, c.Scheduled && interval != 0 && interval != c.Interval
	store, known := st.Remotes[key.Remote]
	misdated := store.IsStore() && rewind(&c, r.cat.Clock().Now())
	current := c.Name == rec.Name && c.Owner == rec.Owner && c.Trashed == trashed
	if known && current && !rescheduled && !misdated {
		return nil
	}
	_, err = r.cat.UpdateRemoteCopy(ctx, rec, key.Remote, func(now *catalog.RemoteCopy) {
		if rescheduled && now.Scheduled {
			now.Interval = interval
		}
		if misdated {
			rewind(now, r.cat.Clock().Now())
		}
		if c.Trashed && !trashed {
			now.Since = r.cat.Clock().Now().UTC()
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
