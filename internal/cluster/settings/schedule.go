package settings

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A schedule is a list of rules, such as
//
//	hourly=24,daily=7,weekly=4,monthly=12,yearly=10,every=15m:8
//
// each of which wants a version at the beginning of every period (UTC; weeks
// begin on Monday) and keeps the given number of those it asked for. A version
// that several rules want is made once, and goes when no rule keeps it. Versions
// that are protected or locked, and those that users made, are never touched.

// Rule is one rule of a schedule.
type Rule struct {
	Name  string        // Name is one of hourly to yearly, or has the form every-15m.
	Every time.Duration // Every is the period of an "every" rule, and otherwise 0.
	Keep  int

	// Days, weeks, months and years begin at this time of day in this zone, which is nil for UTC.
	startsAt time.Duration
	zone     *time.Location
}

// These constants bound schedules.
const (
	maxKeep  = 10000
	maxRules = 16
	minEvery = time.Minute
	maxEvery = 366 * 24 * time.Hour
)

// ParseSchedule reads a schedule; "" is none.
func ParseSchedule(text string) ([]Rule, error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	bad := func(part, why string) ([]Rule, error) {
		return nil, api.WithHint(fmt.Errorf("schedule %q: %q %s: %w", text, part, why, atoll.ErrInvalid), "an example is hourly=24,daily=7,every=15m:8")
	}
	var rules []Rule
	seen := map[string]bool{}
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		name, value, ok := strings.Cut(part, "=")
		if !ok {
			return bad(part, "is not a rule")
		}
		r := Rule{Name: name}
		switch name {
		case "hourly", "daily", "weekly", "monthly", "yearly":
		case "every":
			period, count, ok := strings.Cut(value, ":")
			d, err := time.ParseDuration(period)
			if !ok || err != nil || d < minEvery || d > maxEvery || d%time.Second != 0 {
				return bad(part, fmt.Sprintf("wants a time of %s or more and a number, as 15m:8", minEvery))
			}
			r.Every, value, r.Name = d, count, "every-"+period
		default:
			return bad(part, "is not a known period")
		}
		n, err := strconv.Atoi(value)
		if err != nil || n < 1 || n > maxKeep {
			return bad(part, fmt.Sprintf("wants a number from 1 to %d", maxKeep))
		}
		r.Keep = n
		if seen[r.Name] {
			return bad(part, "appears twice")
		}
		seen[r.Name] = true
		rules = append(rules, r)
	}
	if len(rules) > maxRules {
		return bad(text, fmt.Sprintf("has more than %d rules", maxRules))
	}
	return rules, nil
}

// Period returns the beginning of the period that t lies in.
func (r Rule) Period(t time.Time) time.Time {
	switch {
	case r.followsCalendar():
		return r.calendarPeriod(t)
	case r.Name == "hourly":
		return t.UTC().Truncate(time.Hour)
	}
	return time.Unix(t.Unix()-t.Unix()%int64(r.Every/time.Second), 0).UTC()
}

// Interval returns the longest time between two versions that rules make; 0 without rules.
func Interval(rules []Rule) (shortest time.Duration) {
	const day = 24 * time.Hour
	periods := map[string]time.Duration{"hourly": time.Hour, "daily": day, "weekly": 7 * day, "monthly": 31 * day, "yearly": 366 * day}
	for _, r := range rules {
		if d := max(r.Every, periods[r.Name]); shortest == 0 || d < shortest {
			shortest = d
		}
	}
	return shortest
}
