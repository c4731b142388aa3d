package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// propDueAt is the version property with the leader's time when the version was due, in RFC 3339.
const propDueAt = "schedule-time"

// due lists the rules whose last version dates from an earlier period.
func due(rules []settings.Rule, last map[string]time.Time, now time.Time) []settings.Rule {
	return slices.DeleteFunc(slices.Clone(rules), func(r settings.Rule) bool {
		return !last[r.Name].Before(r.Period(now))
	})
}

// surplus lists the numbers of the versions that no rule keeps any more. The input may be in any order.
func surplus(rules []settings.Rule, versions []*atollv1.Version, now clock.Reading) []uint64 {
	versions = newestFirst(versions)
	kept := keptBy(rules, versions, now)
	var out []uint64
	for _, v := range versions {
		if v.Properties[medium.PropMadeBy] != "" && !kept[v.Number] && !v.Protected {
			out = append(out, v.Number)
		}
	}
	return out
}

func newestFirst(versions []*atollv1.Version) []*atollv1.Version {
	return slices.SortedFunc(slices.Values(versions), func(a, b *atollv1.Version) int { return cmp.Compare(b.Number, a.Number) })
}

// keptBy returns the numbers of the versions, given the newest first, that rules keep.
//
// A rule keeps the versions that were made for it. It gets a second one in a period after a retry, or if its schedule is
// ended and set again. That takes no slot: the period's first and last versions both stay. It also keeps each period's
// first scheduled version, whichever rule that was made for, so that a changed schedule takes over the history.
func keptBy(rules []settings.Rule, versions []*atollv1.Version, now clock.Reading) map[uint64]bool {
	kept, wrong := map[uint64]bool{}, misdated(versions, now.Now)
	for _, r := range rules {
		slots := r.Keep + now.ExtraPeriods()
		for _, p := range inSlots(byPeriod(r, versions, true), slots, wrong) {
			kept[p.first()], kept[p.numbers[0]] = true, true
		}
		for _, p := range inSlots(byPeriod(r, versions, false), slots, wrong) {
			kept[p.first()] = true
		}
	}
	return kept
}

// inSlots returns the newest periods that fill so many slots. A period that a wrong clock has dated takes none.
func inSlots(periods []periodVersions, slots int, wrong map[uint64]bool) []periodVersions {
	var last time.Time // This period has taken the last slot.
	for i, p := range periods {
		resumed := !last.IsZero() && p.begins.Equal(last) // Only misdated versions lie between.
		if slots == 0 && !resumed {
			return periods[:i]
		}
		if !resumed && slices.ContainsFunc(p.numbers, func(n uint64) bool { return !wrong[n] }) {
			slots, last = slots-1, p.begins
		}
	}
	return periods
}

// misdated returns the numbers of the scheduled versions, given the newest first, whose time cannot be right.
func misdated(versions []*atollv1.Version, now time.Time) map[uint64]bool {
	var dates []time.Time
	for _, v := range slices.Backward(versions) {
		dueAt, _ := time.Parse(time.RFC3339, v.Properties[propDueAt]) // Other versions get the zero time.
		dates = append(dates, dueAt)
	}
	numbers := map[uint64]bool{}
	for i, wrong := range clock.Misdated(dates, now) {
		numbers[versions[len(versions)-1-i].Number] = wrong
	}
	return numbers
}

// periodVersions are successive versions of one period, the newest first.
type periodVersions struct {
	begins  time.Time
	numbers []uint64
}

func (p periodVersions) first() uint64 { return p.numbers[len(p.numbers)-1] }

// byPeriod groups the numbers of successive scheduled versions by a rule's periods: of the rule's own, or of all. A version
// of an older release lacks the time when it was due. It counts as a period among the rule's own, and else by its creation.
func byPeriod(r settings.Rule, versions []*atollv1.Version, own bool) (periods []periodVersions) {
	var previous time.Time
	for _, v := range versions {
		madeBy := v.Properties[medium.PropMadeBy]
		if madeBy == "" || own && !slices.Contains(strings.Split(madeBy, ","), r.Name) {
			continue
		}
		var period time.Time
		dueAt, err := time.Parse(time.RFC3339, v.Properties[propDueAt])
		if err == nil {
			period = r.Period(dueAt)
		} else if !own {
			period = r.Period(v.Time.AsTime())
		}
		if period.IsZero() || !period.Equal(previous) {
			periods = append(periods, periodVersions{begins: period})
		}
		p := &periods[len(periods)-1]
		p.numbers, previous = append(p.numbers, v.Number), period
	}
	return periods
}

// RunSchedules makes and removes the versions that schedules want at a time. It begins no batch after passLimit.
func (w *Worker) RunSchedules(ctx context.Context, now time.Time) error {
	pass, cancel := context.WithTimeout(ctx, passLimit)
	defer cancel()
	all, err := w.cat.Schedules(pass)
	if err != nil {
		return err
	}
	var errs []error
	var batches []*batch
	for _, s := range all {
		d, err := w.checkSchedule(pass, s, now)
		if pass.Err() != nil {
			return pass.Err()
		}
		errs = append(errs, scheduleError(s, err))
		if d != nil {
			batches = addToBatch(batches, *d)
		}
	}
	for _, b := range batches {
		if pass.Err() != nil {
			break
		}
		errs = append(errs, w.runBatch(ctx, b, now))
	}
	return errors.Join(errs...)
}

func scheduleError(s catalog.Schedule, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("schedule of medium %v: %w", s.Medium, err)
}

// rewindEvery is how often schedules are checked for timestamps in the future.
const rewindEvery = 10 * time.Minute

// RewindSchedules resets future timestamps that a fast clock has recorded. Otherwise no version would be
// created until that time.
func (w *Worker) RewindSchedules(ctx context.Context, now time.Time) error {
	all, err := w.cat.Schedules(ctx)
	for _, s := range all {
		back := map[string]time.Time{}
		for name, last := range s.Last {
			if last.Sub(now) > rewindEvery {
				back[name] = now
			}
		}
		if len(back) > 0 || s.NotBefore.Sub(now) > rewindEvery {
			_, failed := w.cat.NoteSchedule(ctx, s, back, time.Time{})
			err = errors.Join(err, failed)
		}
	}
	return err
}

// checkSchedule returns nil unless a schedule wants a version now. It removes the schedule of a deleted medium.
func (w *Worker) checkSchedule(ctx context.Context, s catalog.Schedule, now time.Time) (*dueSchedule, error) {
	rules, err := settings.ParseSchedule(s.Spec)
	if err != nil {
		return nil, err
	}
	want := due(rules, s.Last, now)
	if len(want) == 0 || now.Before(s.NotBefore) {
		return nil, nil
	}
	m, err := w.cat.Medium(ctx, s.Medium)
	deleted := err == nil && m.State != catalog.MediumLive && m.State != catalog.MediumTrashed
	if errors.Is(err, atoll.ErrNotExist) || deleted {
		return nil, w.cat.SetSchedule(ctx, s.Medium, "")
	}
	if err != nil || m.State == catalog.MediumTrashed || mediaset.Receiving(m) {
		return nil, err
	}
	d := &dueSchedule{Schedule: s, medium: m, rules: rules, done: map[string]time.Time{}, remotes: w.storesFollowing(m.ID)}
	for _, r := range want {
		d.done[r.Name] = now
	}
	return d, nil
}

// retrySchedule is the delay before a failed scheduled version is retried.
const retrySchedule = time.Minute

// thin deletes the versions that a schedule does not keep any more.
func (w *Worker) thin(ctx context.Context, m catalog.Medium, rules []settings.Rule, now time.Time) error {
	if w.cat.State().DeletionPaused() {
		return nil
	}
	expired, err := ExpiredVersions(ctx, w.cat, w.opts.Versions, m, rules, now)
	if err != nil {
		return err
	}
	for _, v := range expired {
		_, err := w.opts.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: m.Name + "@" + strconv.FormatUint(v.Number, 10), MediumId: m.ID.String()})
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

// ExpiredVersions returns the versions of a medium that neither its schedule's rules nor a remote need.
func ExpiredVersions(ctx context.Context, cat *catalog.Catalog, versions Versions, m catalog.Medium, rules []settings.Rule, now time.Time) ([]*atollv1.Version, error) {
	list, err := versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: m.Name})
	if err != nil {
		return nil, err
	}
	byNumber := map[uint64]*atollv1.Version{}
	for _, v := range list.Versions {
		if v.MediumId != "" && v.MediumId != m.ID.String() {
			return nil, fmt.Errorf("another medium has taken the name %q: %w", m.Name, atoll.ErrConflict)
		}
		byNumber[v.Number] = v
	}
	var expired []*atollv1.Version
	needed := cat.State().VersionsForRemotes(m.ID)
	reading := cat.Clock().Read()
	reading.Now = now
	for _, n := range surplus(rules, list.Versions, reading) {
		if !needed[n] {
			expired = append(expired, byNumber[n])
		}
	}
	return expired, nil
}
