package maintenance

import (
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
)

// ScheduleChange is the replacement of a medium's schedule by another one.
type ScheduleChange struct {
	// Before is empty for a medium without a schedule, which keeps the versions of its earlier ones.
	Before, After []settings.Rule
	// StopsSkipping says that periods without writes begin to count, which displaces older versions.
	StopsSkipping bool
}

// continued returns the old rules that go on keeping at least as much.
func (c ScheduleChange) continued() []settings.Rule {
	return slices.DeleteFunc(slices.Clone(c.Before), func(old settings.Rule) bool {
		return c.StopsSkipping || !slices.ContainsFunc(c.After, func(r settings.Rule) bool { return r.Name == old.Name && r.Keep >= old.Keep })
	})
}

// KeepsAll reports whether the change drops nothing, whatever the medium's versions are.
func (c ScheduleChange) KeepsAll() bool {
	return len(c.After) == 0 || len(c.Before) > 0 && len(c.continued()) == len(c.Before)
}

// Dropped returns the versions that the change deletes, the oldest first. That includes those which the new schedule
// keeps only until its own versions have filled its slots, and those which only a lock keeps.
func (c ScheduleChange) Dropped(versions []*atollv1.Version, now clock.Reading) (dropped []*atollv1.Version) {
	if c.KeepsAll() {
		return nil
	}
	versions = newestFirst(versions)
	before, after := keptBy(c.Before, versions, now), keptBy(c.continued(), versions, now)
	for _, r := range c.After {
		reach := r.Period(now.Now)
		for range r.Keep - 1 {
			reach = r.Period(reach.Add(-time.Second))
		}
		for _, p := range byPeriod(r, versions, false) {
			if !p.begins.Before(reach) && !p.begins.After(now.Now) { // A later period shows a wrong clock.
				after[p.first()] = true
			}
		}
	}
	for _, v := range slices.Backward(versions) {
		keptSoFar := len(c.Before) == 0 || before[v.Number]
		protected := v.Protected && !v.OnlyLocked
		if v.Properties[medium.PropMadeBy] != "" && keptSoFar && !after[v.Number] && !protected {
			dropped = append(dropped, v)
		}
	}
	return dropped
}
