package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

const (
	// maxNamedCopies is how many media or copies one request may name.
	maxNamedCopies = 1000
	// maxListedCopies is how many copies one answer has.
	maxListedCopies = 100000
)

func checkCount(n, minimum int) error {
	if n < minimum || n > maxNamedCopies {
		return fmt.Errorf("%d names: want %d to %d: %w", n, minimum, maxNamedCopies, atoll.ErrInvalid)
	}
	return nil
}

// openStore opens a remote for a call. Calls that only start a job do it too, so that a store
// that cannot be used is reported immediately.
func openStore(ctx context.Context, cat *catalog.Catalog, name string, write bool) (*offsite.Store, error) {
	r, err := findRemote(ctx, cat, name)
	if err != nil {
		return nil, err
	}
	if write && !r.AsOf.IsZero() {
		return nil, api.WithHint(fmt.Errorf("remote %q shows the past, and is %w", name, atoll.ErrReadOnly), "use a remote without --as-of")
	}
	if write && r.ReadOnly {
		return nil, api.WithHint(fmt.Errorf("remote %q is %w", name, atoll.ErrReadOnly), "remove it, and add it again without --read-only")
	}
	return offsite.Open(ctx, r)
}

func listStore(ctx context.Context, cat *catalog.Catalog, name string) (offsite.Listing, error) {
	store, err := openStore(ctx, cat, name, false)
	if err != nil {
		return offsite.Listing{}, err
	}
	defer store.Close()
	return store.ListingFor(ctx, cat)
}

func (svc *remoteService) checkWritable(ctx context.Context, name string) error {
	store, err := openStore(ctx, svc.cat, name, true)
	if err == nil {
		store.Close()
	}
	return err
}

// startJobs records jobs, and returns them as tasks.
func (svc *remoteService) startJobs(ctx context.Context, jobs ...catalog.RemoteJob) (*atollv1.RemoteTasks, error) {
	out := &atollv1.RemoteTasks{}
	for _, j := range jobs {
		if j.Medium != 0 {
			j.Process = offsite.Primary(ctx, svc.cat, j.Medium)
		}
		j, err := svc.cat.AddRemoteJob(ctx, j)
		if err != nil {
			return nil, err
		}
		out.Tasks = append(out.Tasks, offsite.JobTask(j))
	}
	return out, nil
}

func (svc *remoteService) CopyToRemote(ctx context.Context, q *atollv1.CopyToRemoteRequest) (*atollv1.RemoteTasks, error) {
	if err := cmp.Or(checkCount(len(q.Media), 1), checkRemoteRate(q.Rate)); err != nil {
		return nil, err
	}
	if err := svc.checkWritable(ctx, q.Remote); err != nil {
		return nil, err
	}
	jobs := make([]catalog.RemoteJob, len(q.Media))
	var unversioned []catalog.Medium
	var made []*atollv1.Version
	position := map[atoll.MediumID]int{} // position indexes unversioned.
	st, current := svc.cat.State(), map[int]bool{}
	for i, text := range q.Media {
		rec, version, err := svc.findVersionNumber(ctx, text)
		current[i] = version == 0
		if err == nil && current[i] && mediaset.Mirrored(rec) {
			version, err = offsite.FollowerVersion(st, rec)
		}
		if err != nil {
			return nil, err
		}
		jobs[i] = catalog.RemoteJob{Kind: catalog.JobCopy, Remote: q.Remote, Medium: rec.ID, Name: rec.Name, Version: version, Rate: q.Rate}
		if version == 0 {
			if _, twice := position[rec.ID]; twice {
				return nil, fmt.Errorf("%q is named twice: %w", rec.Name, atoll.ErrInvalid)
			}
			position[rec.ID], unversioned = len(unversioned), append(unversioned, rec)
		}
	}
	if len(unversioned) > 0 {
		var err error
		if made, err = svc.versions.SnapshotForRemote(ctx, unversioned, q.Remote); err != nil {
			return nil, err
		}
		for i := range jobs {
			if jobs[i].Version == 0 {
				jobs[i].Version = made[position[jobs[i].Medium]].Number
			}
		}
	}
	joinSeries(st, jobs, current, made)
	return svc.startJobs(ctx, jobs...)
}

// findVersionNumber resolves NAME@VERSION. The number is 0 for NAME alone.
func (svc *remoteService) findVersionNumber(ctx context.Context, text string) (catalog.Medium, uint64, error) {
	name, spec, err := naming.SplitSpec(text)
	if err != nil {
		return catalog.Medium{}, 0, err
	}
	rec, err := naming.Find(ctx, svc.cat, name)
	if err != nil || spec.IsZero() {
		return rec, 0, err
	}
	if err := svc.media.AwaitVersions(ctx, rec.ID); err != nil {
		return rec, 0, err
	}
	view, err := medium.OpenView(ctx, svc.media.MediumOptions(), rec.ID, spec)
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(fmt.Errorf("version %q: %w", text, atoll.ErrNotExist), fmt.Sprintf("%q lists the versions", "atoll versions "+name))
	}
	if err != nil {
		return rec, 0, err
	}
	return rec, view.Version().Number, view.Close(ctx)
}

func (svc *remoteService) SetRemoteSchedule(ctx context.Context, q *atollv1.SetRemoteScheduleRequest) (*atollv1.CopyState, error) {
	rec, err := naming.Find(ctx, svc.cat, q.Name)
	if err != nil {
		return nil, err
	}
	if rule, ruled := svc.cat.State().RuleOf(q.Remote, rec.Name); ruled {
		return nil, api.WithHint(fmt.Errorf("rule %q copies %s to remote %q: %w", rule.Name, naming.Called(rec), q.Remote, atoll.ErrInvalid),
			`change that rule, or give the medium its own; see "atoll remote rule"`)
	}
	if q.Off {
		return svc.endRemoteSchedule(ctx, rec, q.Remote)
	}
	if err := mediaset.RefuseReceiving(rec); err != nil {
		return nil, err
	}
	interval, err := offsite.IntervalOf(rec)
	if err != nil {
		return nil, api.WithHint(err, fmt.Sprintf("give it one first, such as %q", "atoll schedule "+rec.Name+" daily=7"))
	}
	// The retention is fixed now. The medium's owner may change its schedule, and must not be able
	// to delete copies in that way.
	before := svc.cat.State().RemoteCopies.Get(catalog.RemoteCopyKey{Medium: rec.ID, Remote: q.Remote})
	keep, err := settings.NormalizeSchedule(cmp.Or(q.Keep, before.Keep, settings.Of(rec).Schedule))
	if err == nil && keep == "" {
		err = fmt.Errorf("the retention has no rule: %w", atoll.ErrInvalid)
	}
	if err == nil {
		err = svc.checkWritable(ctx, q.Remote)
	}
	if err != nil {
		return nil, err
	}
	c, err := svc.cat.UpdateRemoteCopy(ctx, rec, q.Remote, func(c *catalog.RemoteCopy) {
		if !c.Scheduled {
			c.Since = time.Now().UTC()
		}
		c.Scheduled, c.Rule, c.Keep, c.Interval = true, "", keep, interval
	})
	if err == nil && !before.Scheduled {
		c, err = svc.wantFirstCopy(ctx, rec, q.Remote)
	}
	if err == nil {
		err = svc.wantTogether(ctx, q.Remote, q.Together)
	}
	if err != nil {
		return nil, err
	}
	return copyState(q.Remote, c, time.Now()), nil
}

// wantFirstCopy has the newest version of a medium's schedule copied, so that the first copy need not
// wait for the next period. If there is none, the schedule is about to make one.
func (svc *remoteService) wantFirstCopy(ctx context.Context, rec catalog.Medium, remote string) (catalog.RemoteCopy, error) {
	list, err := svc.versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: rec.Name})
	if err != nil {
		return catalog.RemoteCopy{}, err
	}
	return svc.cat.UpdateRemoteCopy(ctx, rec, remote, func(c *catalog.RemoteCopy) {
		for _, v := range list.Versions {
			if v.Properties[medium.PropMadeBy] != "" && v.Number > max(c.Last.Version, c.Wanted) {
				c.Wanted, c.WantedGroup = v.Number, catalog.CopyGroup{}
			}
		}
	})
}

func (svc *remoteService) endRemoteSchedule(ctx context.Context, rec catalog.Medium, remote string) (*atollv1.CopyState, error) {
	if _, err := findRemote(ctx, svc.cat, remote); err != nil {
		return nil, err
	}
	if !svc.cat.State().RemoteCopies.Get(catalog.RemoteCopyKey{Medium: rec.ID, Remote: remote}).Scheduled {
		return nil, fmt.Errorf("%s is not copied to remote %q by schedule: %w", naming.Called(rec), remote, atoll.ErrInvalid)
	}
	c, err := svc.cat.UpdateRemoteCopy(ctx, rec, remote, func(c *catalog.RemoteCopy) {
		c.Scheduled, c.Keep, c.Wanted, c.Interval, c.Error = false, "", 0, 0, ""
	})
	if err != nil {
		return nil, err
	}
	for _, j := range svc.cat.State().RemoteJobs.All() {
		if j.Scheduled && j.Active() && j.Medium == rec.ID && j.Remote == remote {
			if _, err := offsite.Cancel(ctx, svc.cat, j.ID); err != nil && !errors.Is(err, atoll.ErrNotExist) {
				return nil, err
			}
		}
	}
	return copyState(remote, c, time.Now()), nil
}

func (svc *remoteService) ListCopies(ctx context.Context, q *atollv1.ListCopiesRequest) (*atollv1.ListCopiesResponse, error) {
	unfinished, err := svc.listUnfinished(ctx, q.Remote, q.Name)
	if err != nil {
		return nil, err
	}
	list, err := listStore(ctx, svc.cat, q.Remote)
	copies := list.Copies()
	if err == nil && q.Name != "" {
		if copies, err = list.Match(q.Name); len(unfinished) > 0 {
			err = naming.UnlessMissing(err)
		}
	}
	if err != nil {
		return nil, err
	}
	locks, err := svc.listLocks(ctx, q.Remote)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListCopiesResponse{Unfinished: unfinished, Omitted: int32(max(len(copies)-maxListedCopies, 0))}
	for _, c := range copies[:min(len(copies), maxListedCopies)] {
		m := copyMessage(c)
		if until := locks[c.ID]; until.After(svc.cat.Clock().Now()) {
			m.LockedUntil = timestamppb.New(until)
		}
		out.Copies = append(out.Copies, m)
	}
	return out, nil
}

// listLocks returns until when the copies in a store are locked, by their IDs.
func (svc *remoteService) listLocks(ctx context.Context, name string) (map[string]time.Time, error) {
	if svc.cat.State().Remotes[name].Kind != catalog.RemoteS3 {
		return nil, nil
	}
	store, err := openStore(ctx, svc.cat, name, false)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	return store.LockEnds(ctx)
}

func copyMessage(c offsite.Copy) *atollv1.Copy {
	m := c.Meta
	out := &atollv1.Copy{
		Id: c.ID, Name: m.Name, Kind: string(m.Layout.Kind), Owner: m.Owner, Version: m.Version, VersionName: m.VersionName, Memo: m.Memo,
		UsedBytes: m.Used, SentBytes: c.Sent, Scheduled: m.Scheduled, Damaged: errors.Is(c.Restorable(), atoll.ErrCorrupt), Source: c.Medium, Group: m.Group,
		CurrentName: c.Location.Name, MediumDeleted: c.Location.Deleted,
	}
	if !c.Time.IsZero() {
		out.Time, out.Finished = timestamppb.New(c.Time), timestamppb.New(c.Finished)
	}
	if !m.LockedUntil.IsZero() {
		out.VersionLockedUntil = timestamppb.New(m.LockedUntil)
	}
	if m.Layout.Kind == catalog.KindVolume {
		out.SizeBytes = c.Size
	}
	return out
}

func (svc *remoteService) VerifyRemote(ctx context.Context, q *atollv1.VerifyRemoteRequest) (*atollv1.RemoteTasks, error) {
	if err := checkRemoteRate(q.Rate); err != nil {
		return nil, err
	}
	list, err := listStore(ctx, svc.cat, q.Remote)
	if err != nil {
		return nil, err
	}
	job := catalog.RemoteJob{Kind: catalog.JobVerify, Remote: q.Remote, ReadData: q.Read, Rate: q.Rate}
	if q.Copy == "" {
		return svc.startJobs(ctx, job)
	}
	copies, err := list.Match(q.Copy)
	if err != nil {
		return nil, err
	}
	if len(copies) == 1 {
		job.CopyID = copies[0].ID
		return svc.startJobs(ctx, job)
	}
	var jobs []catalog.RemoteJob // There is one job for each medium that has had the name.
	for _, c := range copies {
		job.Source = c.Medium
		if c.Medium != "" && !slices.ContainsFunc(jobs, func(j catalog.RemoteJob) bool { return j.Source == c.Medium }) {
			jobs = append(jobs, job)
		}
	}
	return svc.startJobs(ctx, jobs...)
}

func (svc *remoteService) PruneRemote(ctx context.Context, q *atollv1.PruneRemoteRequest) (*atollv1.RemoteTasks, error) {
	if err := checkCount(len(q.Copies), 0); err != nil {
		return nil, err
	}
	purgeAfter, err := purgeAge(q.PurgeAfter)
	if err != nil {
		return nil, err
	}
	store, err := openStore(ctx, svc.cat, q.Remote, true)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	list, err := store.ListingFor(ctx, svc.cat)
	if err != nil {
		return nil, err
	}
	var ids, labels []string
	chosen := map[string]bool{}
	for _, spec := range q.Copies {
		copies, err := list.ToForget(spec)
		if err != nil {
			return nil, err
		}
		for _, c := range copies {
			if !chosen[c.ID] {
				ids, labels, chosen[c.ID] = append(ids, c.ID), append(labels, c.Label()), true
			}
		}
	}
	if q.DryRun {
		return &atollv1.RemoteTasks{Notes: labels}, nil
	}
	if q.Unfinished {
		if err := store.AbandonUnfinished(ctx, svc.cat.State()); err != nil {
			return nil, err
		}
	}
	for _, id := range ids {
		if err = store.Forget(ctx, id); err != nil {
			break
		}
	}
	if _, failed := offsite.Reconcile(ctx, svc.cat, svc.cat.State(), store); err != nil || failed != nil {
		return nil, cmp.Or(err, failed)
	}
	out, err := svc.startJobs(ctx, catalog.RemoteJob{Kind: catalog.JobPrune, Remote: q.Remote, PurgeAfter: purgeAfter})
	if err == nil {
		out.Notes = labels
	}
	return out, err
}

// wantTogether has versions of one instant copied of media that have remote schedules. Their own
// schedules take versions together only from the next period on.
func (svc *remoteService) wantTogether(ctx context.Context, remote string, names []string) error {
	if len(names) > catalog.MaxRemoteCopies {
		return fmt.Errorf("%d names: want at most %d: %w", len(names), catalog.MaxRemoteCopies, atoll.ErrInvalid)
	}
	bySeries, seen := map[string][]catalog.Medium{}, map[atoll.MediumID]bool{}
	for _, name := range names {
		rec, err := naming.Find(ctx, svc.cat, name)
		if err != nil {
			return err
		}
		c := svc.cat.State().RemoteCopies.Get(catalog.RemoteCopyKey{Medium: rec.ID, Remote: remote})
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
		versions, err := svc.versions.SnapshotForRemote(ctx, media, remote)
		if err != nil {
			return err
		}
		group := mediaset.CopyGroup(series, len(media), versions)
		for i, rec := range media {
			_, err := svc.cat.UpdateRemoteCopy(ctx, rec, remote, func(c *catalog.RemoteCopy) { c.Wanted, c.WantedGroup = versions[i].Number, group })
			if err != nil {
				return err
			}
		}
	}
	return nil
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
