package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// The operator changes schedules and rules without a confirmation. Whether such a change is refused, accepted or cut
// short by a fault, it must delete nothing.

// confirmed makes a method of the API go ahead whatever it destroys.
func confirmed[Q, R any](method func(context.Context, Q) (R, error)) func(context.Context, Q) (R, error) {
	return func(ctx context.Context, request Q) (R, error) { return method(api.Confirmed(ctx), request) }
}

// historyMemo marks the versions that stand for those of a daily schedule in the days before the run.
const historyMemo = "history"

func (m *medium) backdated() ([]*atollv1.Version, error) {
	list, err := ask(m.w, m.w.api().Versions.ListVersions, &atollv1.ListVersionsRequest{Name: m.name})
	return filter(list.GetVersions(), func(v *atollv1.Version) bool { return v.Memo == historyMemo }), err
}

func (m *medium) makeHistory() ([]*atollv1.Version, error) {
	if have, err := m.backdated(); err != nil || len(have) > 0 {
		return have, err
	}
	for _, days := range []int{-3, -2} {
		props := map[string]string{"schedule": "daily", "schedule-time": time.Now().AddDate(0, 0, days).Format(time.RFC3339)}
		if _, err := call(m.w, m.w.api().Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{m.name}, Memo: historyMemo, Properties: props}); err != nil {
			return nil, err
		}
	}
	return m.backdated()
}

// changeSchedule tries a schedule that keeps the medium's history, or one that may not, and ends it again.
func changeSchedule(w *world, m *medium) error {
	before, err := m.makeHistory()
	if err != nil {
		return err
	}
	end := func() error {
		return unlessAbsent(call(w, w.api().Versions.SetSchedule, &atollv1.SetScheduleRequest{Name: m.name}))
	}
	schedule := pick(w, "daily=1", "hourly=2", "weekly=500", "every=12h:5000", "daily=2000,yearly=1")
	_, err = call(w, w.api().Versions.SetSchedule, &atollv1.SetScheduleRequest{Name: m.name, Schedule: schedule})
	if !errors.Is(err, api.ErrUnconfirmed) {
		time.Sleep(15 * time.Second) // The leader follows the schedule.
		if end() != nil {
			w.afterFaults("end the schedule of "+m.name, end)
		}
	}
	after, err := m.backdated()
	for _, v := range before {
		if err == nil && !slices.ContainsFunc(after, func(kept *atollv1.Version) bool { return kept.Number == v.Number }) {
			w.failf("the schedule %s has deleted %s@%d without a confirmation", schedule, m.name, v.Number)
		}
	}
	return err
}

// spared are the copies that a rule had before an unconfirmed change. Until the period ends, it must keep them as before.
type spared struct {
	copies []*atollv1.Copy
	keep   int
	until  time.Time
}

// periods returns for how many periods a copy must stay, or 0 if it is not spared.
func (s spared) periods(c *atollv1.Copy) int {
	if time.Now().Before(s.until) && slices.ContainsFunc(s.copies, func(old *atollv1.Copy) bool { return old.Id == c.Id }) {
		return s.keep
	}
	return 0
}

// shortenRule tries to have the rule keep one period instead of two. rule.list judges what that deletes.
func shortenRule(w *world, m *medium) error {
	if w.rule == nil {
		if err := addRule(w, m); err != nil {
			return err
		}
		time.Sleep(w.between(time.Second, w.rule.period))
	}
	r := w.rule
	if r.keep == 1 {
		return errSkipped
	}
	if _, err := r.list(); err != nil {
		return err
	}
	seconds := int64(r.period.Seconds())
	periodEnd := time.Unix((time.Now().Add(-maxDrift).Unix()/seconds+1)*seconds, 0)
	r.spared, r.keep = spared{r.seen, r.keep, periodEnd.Add(-maxDrift)}, 1
	if slices.ContainsFunc(w.plan.faults, func(f fault) bool { return strings.Contains(f.name, "clock") }) {
		r.spared.copies = nil // The period can end at any time.
	}
	_, err := call(w, w.api().Remotes.SetRemoteRule, r.request())
	if errors.Is(err, api.ErrUnconfirmed) {
		r.keep, err = r.spared.keep, nil
	} else {
		time.Sleep(5 * time.Second) // The rule runs.
	}
	err = errors.Join(err, errorOf(r.list()))
	r.spared = spared{} // The operator may confirm the change later.
	return err
}
