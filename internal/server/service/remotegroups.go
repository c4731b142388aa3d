package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// wantTogether has versions of one instant copied of media that have remote schedules. Their own
// schedules take versions together only from the next period on.
func (b *Backend) wantTogether(ctx context.Context, remote string, names []string) error {
	if len(names) > catalog.MaxRemoteCopies {
		return fmt.Errorf("%d names: want at most %d: %w", len(names), catalog.MaxRemoteCopies, atoll.ErrInvalid)
	}
	bySeries, seen := map[string][]catalog.Medium{}, map[atoll.MediumID]bool{}
	for _, name := range names {
		rec, err := naming.Find(ctx, b.cat, name)
		if err != nil {
			return err
		}
		c := b.cat.State().RemoteCopies.Get(catalog.RemoteCopyKey{Medium: rec.ID, Remote: remote})
		if !c.Scheduled {
			return fmt.Errorf("%s is not copied to remote %q by schedule: %w", naming.Called(rec), remote, atoll.ErrInvalid)
		}
		if series := catalog.ScheduleSeries(c.Interval); !seen[rec.ID] {
			bySeries[series], seen[rec.ID] = append(bySeries[series], rec), true
		}
	}
	for series, media := range bySeries {
		if len(media) < 2 {
			continue
		}
		versions, err := b.snapshotForRemote(ctx, media, remote)
		if err != nil {
			return err
		}
		group := mediaset.CopyGroup(series, len(media), versions)
		for i, rec := range media {
			_, err := b.cat.UpdateRemoteCopy(ctx, rec, remote, func(c *catalog.RemoteCopy) { c.Wanted, c.WantedGroup = versions[i].Number, group })
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// snapshotForRemote makes a version of each medium, however many they are, or fails. The next copy deletes leftovers.
func (b *Backend) snapshotForRemote(ctx context.Context, media []catalog.Medium, remote string) ([]*atollv1.Version, error) {
	memo, props := "for remote "+remote, map[string]string{offsite.PropMadeFor: remote}
	if len(media) <= b.volumes.MaxVisited() {
		return b.snapshot(ctx, media, memo, props)
	}
	versions, errs := b.snapshotMany(ctx, media, memo, props)
	err := cmp.Or(errs...)
	if err == nil && slices.ContainsFunc(versions, func(v *atollv1.Version) bool { return v.Group == "" }) {
		err = fmt.Errorf("the media in use could not take versions at one instant: %w", atoll.ErrBusy)
	}
	if err != nil {
		b.unmakeMany(ctx, versions)
		return nil, err
	}
	return versions, nil
}

// joinSeries marks the copies by command of media that have a rule or a remote schedule, so that a
// restore takes them only if the series' other media have copies of the same instant. The jobs in
// current copy the present state, for which made are the new versions.
func joinSeries(st *catalog.State, jobs []catalog.RemoteJob, current map[int]bool, made []*atollv1.Version) {
	group := mediaset.CopyGroup("", 0, made)
	for i, j := range jobs {
		if series := seriesOf(st, j); series != "" {
			if current[i] {
				jobs[i].Group = group
			}
			jobs[i].Group.Series = series
		}
	}
}

// seriesOf returns the series of a job's medium, even if its rule is paused, or "".
func seriesOf(st *catalog.State, j catalog.RemoteJob) string {
	if rule, ruled := st.RuleOf(j.Remote, j.Name); ruled {
		return rule.Name
	}
	if c := st.RemoteCopies.Get(catalog.RemoteCopyKey{Medium: j.Medium, Remote: j.Remote}); c.Scheduled {
		return catalog.ScheduleSeries(c.Interval)
	}
	resumed := catalog.State{RemoteRules: map[string]catalog.RemoteRule{}}
	for name, rule := range st.RemoteRules {
		rule.Paused = false
		resumed.RemoteRules[name] = rule
	}
	if rule, ruled := resumed.RuleOf(j.Remote, j.Name); ruled {
		return rule.Name
	}
	return ""
}
