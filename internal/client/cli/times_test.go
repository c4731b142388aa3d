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
