package settings

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestParseSchedule(t *testing.T) {
	for text, want := range map[string]string{
		"":                                   "",
		"hourly=24,daily=7":                  "hourly=24 daily=7",
		" weekly=4, monthly=12 ,yearly=1":    "weekly=4 monthly=12 yearly=1",
		"every=15m:8,every=1h30m:2,hourly=1": "every-15m=8 every-1h30m=2 hourly=1",
	} {
		rules, err := ParseSchedule(text)
		var got []string
		for _, r := range rules {
			got = append(got, fmt.Sprintf("%s=%d", r.Name, r.Keep))
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%q: %v %v", text, got, err)
		}
	}
	for _, bad := range []string{"hourly", "hourly=0", "hourly=x", "hourly=99999", "dayly=3", "every=15m", "every=15m:0", "every=10s:3", "every=1500ms:3", "hourly=1,hourly=2", "hourly=1,,daily=1"} {
		_, err := ParseSchedule(bad)
		if !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("got %v, want %v", err, atoll.ErrInvalid)
		}
		if api.Hint(err) == "" {
			t.Errorf("%q: no hint", bad)
		}
	}
}

// Periods begin where people expect them to.
func TestPeriods(t *testing.T) {
	now := time.Date(2026, 3, 12, 15, 47, 21, 9, time.FixedZone("x", 3600)) // This is a Thursday, 14:47 UTC.
	for text, want := range map[string]string{
		"hourly=1": "2026-03-12 14:00:00", "daily=1": "2026-03-12 00:00:00", "weekly=1": "2026-03-09 00:00:00",
		"monthly=1": "2026-03-01 00:00:00", "yearly=1": "2026-01-01 00:00:00", "every=15m:1": "2026-03-12 14:45:00",
	} {
		rules, err := ParseSchedule(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := rules[0].Period(now).Format(time.DateTime); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
	if r := (Rule{Name: "weekly"}); r.Period(time.Date(2026, 3, 15, 23, 0, 0, 0, time.UTC)).Day() != 9 {
		t.Error("Sunday is not the last day of the week")
	}
}
