package cli

import (
	"strings"
	"testing"
	"time"
)

func TestSpellingsOfTimes(t *testing.T) {
	now := time.Date(2026, 12, 28, 15, 0, 0, 0, time.FixedZone("CET", 3600))
	want := time.Date(2026, 12, 27, 9, 5, 0, 0, time.UTC)
	for _, text := range []string{
		"2026-12-27 09:05 UTC", "2026-12-27 09:05:00 utc", "2026-12-27 10:05+01:00", "2026-12-27 11:05 +0200", "2026-12-27 04:05:00-05",
		"2026-12-27t09:05z", "2026-12-27 10:05 CET", "2026-12-27 11:05:00 +0200 EET", "2026/12/27 10:05", "20261227T090500Z", "@1798362300",
		"Sun Dec 27 09:05:00 UTC 2026", "Sun, 27 Dec 2026 09:05:00 GMT", "Sun, 27 Dec 2026 10:05:00 +0100", "Sun, 27 Dec 2026 09:05:00 +0000", "Yesterday 10:05", "yesterday 09:05 UTC",
	} {
		for _, parse := range []func(string, time.Time) (time.Time, error){parseSince, ParseExpiry} {
			if got, err := parse(text, now); err != nil || !got.Equal(want) {
				t.Errorf("%s: %v, %v", text, got, err)
			}
		}
	}
	for _, text := range []string{"yesterday", "20261227", "27 Dec 2026"} {
		if got, err := parseSince(text, now); err != nil || got.Format(time.RFC3339) != "2026-12-27T00:00:00+01:00" {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	if got, err := ParseExpiry("tomorrow", now); err != nil || got.Sub(now) != 24*time.Hour {
		t.Errorf("tomorrow: %v, %v", got, err)
	}
	for text, want := range map[string]string{
		"2026-12-27 10:05 EST": "ambiguous", "2026-12-27 10:05 GMT+1": "ambiguous", "1798362300": "@1798362300",
		"@1798362300000": "not a time", "01/02/2026": "not a time", " ": "not a time",
	} {
		if got, err := parseSince(text, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v; want %s", text, got, err, want)
		}
	}
}

// A time that looks back never means one after now, and never one of two.
func TestPastTimes(t *testing.T) {
	for _, c := range []struct{ zone, now, text, want string }{
		{"Europe/Berlin", "2027-01-10 00:04", "23:55", "2027-01-09T23:55:00+01:00"},
		{"Europe/Berlin", "2027-01-10 00:04", "00:03", "2027-01-10T00:03:00+01:00"},
		{"Europe/Berlin", "2027-01-10 00:04", "00:04:02", "2027-01-10T00:04:02+01:00"}, // The server's clock is ahead.
		{"Europe/Berlin", "2027-01-10 00:04", "Jan 10 12:00", "2026-01-10T12:00:00+01:00"},
		{"Europe/Berlin", "2027-01-10 00:04", "today 23:55", "is in the future"},
		{"Europe/Berlin", "2027-01-10 00:04", "tomorrow", "is in the future"},
		{"Europe/Berlin", "2027-01-10 00:04", "2030-01-01", "is in the future"},
		{"Europe/Berlin", "2027-01-10 00:04", "2026-10-25 02:30", `"2026-10-25 02:30:00 +02:00" for the first time or "2026-10-25 02:30:00 +01:00"`},
		{"America/New_York", "2026-11-01 09:00", "01:30", `"2026-11-01 01:30:00 -04:00" for the first time or "2026-11-01 01:30:00 -05:00"`},
		{"Australia/Lord_Howe", "2026-04-06 09:00", "Apr 5 01:45", "occurs twice"},
		{"Europe/Berlin", "2026-10-26 01:00", "02:30", "occurs twice"},
		{"Europe/Berlin", "2026-10-25 09:00", "02:30 +02:00", "2026-10-25T02:30:00+02:00"},
		{"Europe/Berlin", "2026-10-25 09:00", "02:30 CEST", "2026-10-25T02:30:00+02:00"},
		{"Europe/Berlin", "2026-10-25 09:00", "03:00", "2026-10-25T03:00:00+01:00"},
		{"Europe/Berlin", "2026-10-25 01:00", "02:30", "2026-10-24T02:30:00+02:00"},
		{"Europe/Berlin", "2027-01-10 00:04", "2026-03-29 02:30", "does not exist"},
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		now, _ := time.ParseInLocation("2006-01-02 15:04", c.now, zone)
		got, err := parseSince(c.text, now)
		if err == nil && got.Format(time.RFC3339) != c.want || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q at %s in %s: %v, %v; want %s", c.text, c.now, c.zone, got, err, c.want)
		}
	}
}

// Every time that a listing prints reads back as that instant, also in the hour that repeats.
func TestPrintedTimesHaveOneMeaning(t *testing.T) {
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 10, 26, 12, 0, 0, 0, zone)
	for then := time.Date(2026, 10, 25, 0, 0, 0, 0, zone); then.Hour() < 5; then = then.Add(20 * time.Minute) {
		for _, layout := range []string{time.DateTime, "Jan _2 15:04"} {
			text := formatUnambiguous(then, layout)
			if got, err := parseSince(text, now); err != nil || !got.Equal(then) || strings.Contains(text, "+") != (then.Hour() == 2) {
				t.Errorf("%v is printed as %q, which reads as %v, %v", then, text, got, err)
			}
		}
	}
}
