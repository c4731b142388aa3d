package settings

import (
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestPeriodsAtATimeOfDay(t *testing.T) {
	for _, c := range []struct{ name, keep, at, zone, now, want string }{
		{"before the time", "daily=1", "02:30", "", "2026-03-12 02:29", "2026-03-11 02:30"},
		{"at the time", "daily=1", "02:30", "", "2026-03-12 02:30", "2026-03-12 02:30"},
		{"only a zone", "daily=1", "", "Asia/Kolkata", "2026-03-12 19:00", "2026-03-12 18:30"},
		{"summer", "daily=1", "02:30", "Europe/Berlin", "2026-07-01 12:00", "2026-07-01 00:30"},
		{"skipped", "daily=1", "02:30", "Europe/Berlin", "2026-03-29 12:00", "2026-03-29 01:00"},
		{"skipped in the west", "daily=1", "02:30", "America/New_York", "2026-03-08 12:00", "2026-03-08 07:00"},
		{"repeated", "daily=1", "02:30", "Europe/Berlin", "2026-10-25 01:45", "2026-10-25 00:30"},
		{"early on Monday", "weekly=1", "02:30", "", "2026-03-09 01:00", "2026-03-02 02:30"},
		{"the month", "monthly=1", "23:00", "America/New_York", "2026-03-02 03:00", "2026-02-02 04:00"},
		{"the year", "yearly=1", "", "Pacific/Auckland", "2026-12-31 11:00", "2026-12-31 11:00"},
		{"hours stay", "hourly=1,daily=1", "02:30", "Asia/Kolkata", "2026-03-12 14:47", "2026-03-12 14:00"},
	} {
		const layout = "2006-01-02 15:04"
		rules, err := ParseScheduleAt(c.keep, c.at, c.zone)
		now, _ := time.Parse(layout, c.now)
		if err != nil {
			t.Fatal(err)
		}
		if got := rules[0].Period(now).Format(layout); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// Daylight saving neither drops a day's run nor adds one.
func TestEachDayBeginsOnce(t *testing.T) {
	for _, zone := range []string{"Europe/Berlin", "America/Santiago", "America/Havana", "Australia/Lord_Howe"} {
		for _, at := range []string{"00:00", "02:15", "23:30"} {
			rules, err := ParseScheduleAt("daily=1", at, zone)
			if err != nil {
				t.Fatal(err)
			}
			start := time.Date(2026, 1, 10, 12, 0, 0, 0, time.UTC)
			last, days := rules[0].Period(start), 0
			for now := start; !now.After(start.AddDate(1, 0, 0)); now = now.Add(30 * time.Minute) {
				period := rules[0].Period(now)
				if period.Before(last) || period.After(now) {
					t.Fatalf("%s %s: at %v the period of %v follows that of %v", at, zone, now, period, last)
				}
				if period.After(last) {
					last, days = period, days+1
				}
			}
			if days != 365 {
				t.Errorf("%s %s: %d days", at, zone, days)
			}
		}
	}
}

func TestBadTimesOfDay(t *testing.T) {
	for _, c := range [][3]string{
		{"daily=1", "24:00", ""}, {"daily=1", "2", ""}, {"daily=1", "", "Local"}, {"daily=1", "", "Mars/Olympus"}, {"hourly=1,every=24h:1", "02:00", ""},
	} {
		if _, err := ParseScheduleAt(c[0], c[1], c[2]); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%q: %v", c, err)
		}
	}
}
