package settings

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestNormalizeSchedule(t *testing.T) {
	for typed, want := range map[string]string{
		" ": "", "every=1h30m:8": "every=1h30m:8", "every=1d:7": "every=24h:7", "every = 1d12h : 2, Daily = 3": "every=36h:2,daily=3", "every=15 min:8": "every=15m:8",
	} {
		if got, err := NormalizeSchedule(typed); got != want || err != nil {
			t.Errorf("%q: %q, %v; want %q", typed, got, err, want)
		}
	}
	for _, typed := range []string{"every=1M:3", "every=1d", "every=2y:1", "every=1d:1,every=24h:2", "hourly=2 4", "daily"} {
		if got, err := NormalizeSchedule(typed); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%q: %q, %v", typed, got, err)
		}
	}
}
