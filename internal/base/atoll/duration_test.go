package atoll

import (
	"errors"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // The machine may have no zones.
)

func TestDurations(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "90m": 90 * time.Minute, "1h30m": 90 * time.Minute, "+5s": 5 * time.Second, "250ms": 250 * time.Millisecond,
		"1d": day, "+7d": 7 * day, "1w": 7 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "1w2d": 9 * day, "36500d": 36500 * day,
		" 2 days 3 hours ": 51 * time.Hour, "5 min": 5 * time.Minute, "1H": time.Hour, "1mo": 30 * day, "1y": 365 * day, "1d1µs": day + 1000,
	} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%q: %v, %v; want %v", text, got, err, want)
		}
	}
	for text, cause := range map[string]string{
		"": "want numbers", "d": "want numbers", "1,5h": "want numbers", "1:30": "want numbers", "1d-1h": "want numbers", "1.2.3h": "want numbers",
		"30": "write 30s, 30m", "1h30": "no unit after 30", "-1h": "negative", "1M": "ambiguous", "1x": `unknown unit "x"`,
		"300y": "292 years", "99999999999999999999d": "too long", "9999999h": "too long", strings.Repeat("1s", 51): "longer than 100 bytes",
	} {
		if got, err := ParseDuration(text); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: %v, %v; want %q", text, got, err, cause)
		}
	}
}

func TestSpanCountsCalendarDays(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	winter, summer := time.Date(2026, 3, 28, 12, 0, 0, 0, berlin), time.Date(2026, 3, 29, 12, 0, 0, 0, berlin)
	for _, text := range []string{"1d", "23h"} {
		s, err := ParseSpan(text)
		if err != nil || !s.After(winter).Equal(summer) || !s.Before(summer).Equal(winter) {
			t.Errorf("%s: %v and %v, %v", text, s.After(winter), s.Before(summer), err)
		}
	}
}

// What Go's parser accepts has the same meaning here, and Go's parser reads what FormatDuration writes.
func FuzzParseDuration(f *testing.F) {
	for _, seed := range []string{"1h30m", "1.5d", "2 weeks", "-0", ".1us"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		d, err := ParseDuration(text)
		if want, goErr := time.ParseDuration(text); goErr == nil && want >= 0 && len(text) <= maxQuantityText && (d != want || err != nil) {
			t.Errorf("%q: %v, %v; want %v", text, d, err, want)
		}
		if back, err := time.ParseDuration(FormatDuration(d)); d < 0 || back != d || err != nil {
			t.Errorf("%q is %v, which reads back as %v, %v", text, d, back, err)
		}
	})
}
