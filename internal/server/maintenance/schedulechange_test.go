package maintenance

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
)

// scheduled is a medium's versions under schedules, without a cluster.
type scheduled struct {
	now      time.Time
	last     map[string]time.Time
	made     uint64
	versions []*atollv1.Version
}

// run follows rules for a time, and returns the numbers of the versions that they have deleted.
func (s *scheduled) run(rules []settings.Rule, length time.Duration) (deleted []uint64) {
	for end := s.now.Add(length); s.now.Before(end); s.now = s.now.Add(5 * time.Minute) {
		var names []string
		for _, r := range due(rules, s.last, s.now) {
			names, s.last[r.Name] = append(names, r.Name), s.now
		}
		if names == nil {
			continue
		}
		s.made++
		props := map[string]string{medium.PropMadeBy: strings.Join(names, ","), propDueAt: s.now.Format(time.RFC3339)}
		s.versions = append(s.versions, &atollv1.Version{Number: s.made, Properties: props})
		old := surplus(rules, s.versions, clock.Reading{Now: s.now})
		s.versions = slices.DeleteFunc(s.versions, func(v *atollv1.Version) bool { return slices.Contains(old, v.Number) })
		deleted = append(deleted, old...)
	}
	return deleted
}

func TestChangeOfSchedule(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		before, after    string
		ran              time.Duration
		dropped, deleted int // The change names so many versions, and its first run deletes so many.
	}{
		{"daily=30", "hourly=720", time.Hour, 0, 0},
		{"daily=30", "hourly=720", 40 * day, 0, 0},
		{"every=15m:96", "every=5m:288", 2 * day, 0, 0},
		{"daily=7", "weekly=52", time.Hour, 0, 0},
		{"daily=7", "daily=7,hourly=2", 9 * day, 0, 0},
		{"daily=7", "weekly=52", 9 * day, 5, 5},
		{"hourly=96", "hourly=24,daily=30", 3 * day, 46, 46},
		{"daily=30", "hourly=48", 10 * day, 9, 0}, // The hourly versions displace them within two days.
	} {
		before, _ := settings.ParseSchedule(c.before)
		after, _ := settings.ParseSchedule(c.after)
		s := &scheduled{now: time.Date(2026, 1, 5, 10, 0, 0, 0, time.UTC), last: map[string]time.Time{}}
		s.run(before, c.ran+5*time.Minute)
		dropped := ScheduleChange{Before: before, After: after}.Dropped(s.versions, clock.Reading{Now: s.now})
		deleted := s.run(after, time.Minute)
		if len(dropped) != c.dropped || len(deleted) != c.deleted {
			t.Errorf("from %s to %s after %v: %d versions named and %d deleted, want %d and %d", c.before, c.after, c.ran, len(dropped), len(deleted), c.dropped, c.deleted)
		}
		for _, n := range deleted {
			if !slices.ContainsFunc(dropped, func(v *atollv1.Version) bool { return v.Number == n }) {
				t.Errorf("from %s to %s: version %d was deleted but not named", c.before, c.after, n)
			}
		}
	}
}

func TestNewScheduleNamesWhatItDropsOfAnEndedOne(t *testing.T) {
	daily, _ := settings.ParseSchedule("daily=7")
	s := &scheduled{now: time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC), last: map[string]time.Time{}}
	s.run(daily, 3*24*time.Hour)
	s.versions[0].Protected = true
	s.versions[1].Protected, s.versions[1].OnlyLocked = true, true
	s.versions = append(s.versions, &atollv1.Version{Number: 4})
	dropped := ScheduleChange{After: daily}.Dropped(s.versions, clock.Reading{Now: s.now.AddDate(0, 1, 0)})
	if len(dropped) != 2 || dropped[0].Number != 2 || dropped[1].Number != 3 {
		t.Errorf("dropped %v, want the locked version 2 and version 3", dropped)
	}
}
