package maintenance

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// maxMadeBy bounds the bytes of a batch's medium.PropMadeBy, since a version's properties are limited.
const maxMadeBy = 1024

// memberLimit is how much longer a batch may take for each member. A batch that times out has to start over.
const memberLimit = 500 * time.Millisecond

// dueSchedule is a schedule that wants a version now.
type dueSchedule struct {
	catalog.Schedule
	medium  catalog.Medium
	rules   []settings.Rule
	done    map[string]time.Time // done has the names of the rules that are due.
	remotes []string             // These stores follow the schedule.
}

// batch holds schedules whose versions are made at one instant, so that their copies fit together.
type batch struct {
	members  []dueSchedule
	interval time.Duration
	due      map[string]bool // due says of each rule of a member whether it is due.
	names    []string        // names has the rules that are due, in the members' order.
}

func (b *batch) madeBy() string { return strings.Join(b.names, ",") }

// accepts reports whether a schedule with remotes can join. All versions of a batch name the same rules, so the
// members must agree on which are due.
func (b *batch) accepts(s dueSchedule) bool {
	if len(b.members[0].remotes) == 0 || settings.Interval(s.rules) != b.interval || len(b.madeBy())+len(s.Spec) > maxMadeBy {
		return false
	}
	return !slices.ContainsFunc(s.rules, func(r settings.Rule) bool {
		due, known := b.due[r.Name]
		return known && due == s.done[r.Name].IsZero()
	})
}

// addToBatch adds a schedule to the first batch that accepts it, or to a new one.
func addToBatch(batches []*batch, s dueSchedule) []*batch {
	i := -1
	if len(s.remotes) > 0 {
		i = slices.IndexFunc(batches, func(b *batch) bool { return b.accepts(s) })
	}
	if i < 0 {
		i, batches = len(batches), append(batches, &batch{interval: settings.Interval(s.rules), due: map[string]bool{}})
	}
	b := batches[i]
	b.members = append(b.members, s)
	for _, r := range s.rules {
		_, due := s.done[r.Name]
		if due && !b.due[r.Name] {
			b.names = append(b.names, r.Name)
		}
		b.due[r.Name] = due
	}
	return batches
}

// runBatch creates a batch's versions, and applies retention. It records the attempt first, so that
// an unreachable medium is retried only after retrySchedule.
func (w *Worker) runBatch(ctx context.Context, b *batch, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, passLimit+time.Duration(len(b.members))*memberLimit)
	defer cancel()
	var members []dueSchedule
	var media []catalog.Medium
	var errs []error
	for _, s := range b.members {
		var err error
		if s.Schedule, err = w.cat.NoteSchedule(ctx, s.Schedule, nil, now.Add(retrySchedule)); err != nil {
			errs = append(errs, err) // Another leader may be running the schedule.
			continue
		}
		if current := w.stillCurrent(ctx, s); current != nil {
			errs = append(errs, scheduleError(s.Schedule, w.skip(ctx, s, current, now)))
			continue
		}
		members, media = append(members, s), append(media, s.medium)
	}
	props := map[string]string{medium.PropMadeBy: b.madeBy(), propDueAt: now.UTC().Format(time.RFC3339)}
	versions, failures := w.opts.Versions.SnapshotAvailable(ctx, media, "by schedule", props)
	groups := b.groups(versions)
	specs, unlocked := make([]string, len(members)), make([]error, len(members))
	for i, s := range members {
		if failures[i] == nil {
			unlocked[i] = w.lock(ctx, s.Medium, versions[i], now, settings.Of(s.medium).ScheduleLock, 0)
			failures[i] = w.wantCopies(ctx, s, versions[i].Number, groups)
		}
		switch {
		case failures[i] != nil:
		case unlocked[i] != nil: // The period stays due, and retention thins the versions of its attempts.
			var present catalog.Schedule
			present, failures[i] = w.scheduleOf(ctx, s.Medium)
			specs[i] = present.Spec
		default:
			specs[i], failures[i] = w.noteDone(ctx, s)
		}
	}
	for i, s := range members {
		if failures[i] == nil && specs[i] == s.Spec { // A changed schedule may keep more.
			failures[i] = w.thin(ctx, s.medium, s.rules, now)
		}
		errs = append(errs, scheduleError(s.Schedule, errors.Join(unlocked[i], failures[i])))
	}
	return errors.Join(errs...)
}

// noteDone records that a schedule has its version, also if the schedule was set again meanwhile.
// It returns the present rules as text, which is empty if the schedule was removed.
func (w *Worker) noteDone(ctx context.Context, s dueSchedule) (string, error) {
	_, err := w.cat.NoteSchedule(ctx, s.Schedule, s.done, time.Time{})
	if !errors.Is(err, atoll.ErrConflict) {
		return s.Spec, err
	}
	present, err := w.scheduleOf(ctx, s.Medium)
	if present.Spec == "" {
		return "", err
	}
	_, err = w.cat.NoteSchedule(ctx, present, s.done, time.Time{})
	return present.Spec, err
}

// scheduleOf returns a medium's schedule, which is zero if it has none.
func (w *Worker) scheduleOf(ctx context.Context, id atoll.MediumID) (catalog.Schedule, error) {
	all, err := w.cat.Schedules(ctx)
	i := slices.IndexFunc(all, func(s catalog.Schedule) bool { return s.Medium == id })
	if i < 0 {
		return catalog.Schedule{}, err
	}
	return all[i], nil
}

// groups returns the group that the versions form at each remote. A medium alone forms none.
func (b *batch) groups(versions []*atollv1.Version) map[string]catalog.CopyGroup {
	sizes, groups := map[string]int{}, map[string]catalog.CopyGroup{}
	for _, s := range b.members {
		for _, remote := range s.remotes {
			sizes[remote]++
		}
	}
	for remote, size := range sizes {
		if size > 1 {
			groups[remote] = mediaset.CopyGroup(catalog.ScheduleSeries(b.interval), size, versions)
		}
	}
	return groups
}

// wantCopies has a version copied to the stores that follow the medium's schedule.
func (w *Worker) wantCopies(ctx context.Context, s dueSchedule, version uint64, groups map[string]catalog.CopyGroup) error {
	for _, remote := range w.storesFollowing(s.Medium) { // A store may have been added since the batch was formed.
		var group catalog.CopyGroup
		if slices.Contains(s.remotes, remote) {
			group = groups[remote]
		}
		_, err := w.cat.UpdateRemoteCopy(ctx, s.medium, remote, func(c *catalog.RemoteCopy) {
			if c.Wanted < version || group.ID != "" || c.WantedGroup.ID == "" { // A newer group may have just been asked for.
				c.Wanted, c.WantedGroup = version, group
			}
		})
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (w *Worker) storesFollowing(id atoll.MediumID) (remotes []string) {
	for remote, c := range w.cat.State().CopiesOf(id) {
		if c.Scheduled {
			remotes = append(remotes, remote)
		}
	}
	return remotes
}
