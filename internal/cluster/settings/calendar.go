package settings

import (
	"cmp"
	"fmt"
	"slices"
	"time"
	_ "time/tzdata" // A host or an image may have no zone files.

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxZoneLen bounds the name of a time zone.
const maxZoneLen = 64

// ParseScheduleAt is ParseSchedule for days, weeks, months and years that begin at a time of day, given as
// HH:MM, in an IANA time zone. Empty texts mean midnight and UTC.
func ParseScheduleAt(text, at, zone string) ([]Rule, error) {
	rules, err := ParseSchedule(text)
	if err != nil || at == "" && zone == "" {
		return rules, err
	}
	clock, err := time.Parse("15:04", cmp.Or(at, "00:00"))
	if err != nil {
		return nil, fmt.Errorf("time of day %.32q: want HH:MM, such as 02:30: %w", at, atoll.ErrInvalid)
	}
	location, err := loadZone(zone)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(rules, Rule.followsCalendar) {
		return nil, fmt.Errorf("schedule %q: a time of day or a zone needs a daily, weekly, monthly or yearly part: %w", text, atoll.ErrInvalid)
	}
	for i := range rules {
		rules[i].startsAt, rules[i].zone = time.Duration(clock.Hour()*60+clock.Minute())*time.Minute, location
	}
	return rules, nil
}

// loadZone refuses "Local", which may differ between servers.
func loadZone(name string) (*time.Location, error) {
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" || name == "localtime" || len(name) > maxZoneLen {
		return nil, api.WithHint(fmt.Errorf("time zone %.64q is not known: %w", name, atoll.ErrInvalid), "give an IANA name, such as Europe/Berlin")
	}
	return zone, nil
}

func (r Rule) followsCalendar() bool { return r.Every == 0 && r.Name != "hourly" }

// calendarPeriod returns the last beginning of a day, week, month or year that is not after t.
func (r Rule) calendarPeriod(t time.Time) time.Time {
	zone := cmp.Or(r.zone, time.UTC)
	year, month, day := t.In(zone).Date()
	date := time.Date(year, month, day+1, 0, 0, 0, 0, time.UTC) // A clock that is set back can show yesterday again.
	for {
		date = r.firstDay(date)
		begin := firstShown(date.Add(r.startsAt), zone)
		if !begin.After(t) {
			return begin.UTC()
		}
		date = date.AddDate(0, 0, -1)
	}
}

// firstDay returns the first date of the period that has a date.
func (r Rule) firstDay(date time.Time) time.Time {
	switch r.Name {
	case "weekly":
		return date.AddDate(0, 0, -(int(date.Weekday())+6)%7)
	case "monthly":
		return date.AddDate(0, 0, 1-date.Day())
	case "yearly":
		return date.AddDate(0, 0, 1-date.YearDay())
	}
	return date
}

// firstShown returns the first instant at which a zone's clocks show a reading, given in UTC, or have skipped it.
// time.Date leaves the result open for a reading that daylight saving skips or repeats.
func firstShown(reading time.Time, zone *time.Location) time.Time {
	before := reading.Add(-24 * time.Hour).In(zone)
	_, offset := before.Zone()
	_, change := before.ZoneBounds()
	t := reading.Add(-time.Duration(offset) * time.Second)
	if change.IsZero() || t.Before(change) {
		return t
	}
	_, offset = change.Zone()
	t = reading.Add(-time.Duration(offset) * time.Second)
	if t.Before(change) {
		return change
	}
	return t
}
