package host

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A clock that is ahead for a moment makes nothing late; what is late is so after a while,
// which is short for what is kept for short.
func TestOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		all := map[string]Span{"day": {start, start.Add(24 * time.Hour)}, "minute": {start, start.Add(time.Minute)}}
		var o Overdue[string]
		pick := func(ahead time.Duration, want ...string) {
			t.Helper()
			got := o.Pick(all, time.Now().Add(ahead))
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("after %v, with a clock that is %v ahead: %v is late, want %v", time.Since(start), ahead, got, want)
			}
		}
		const years = 10 * 365 * 24 * time.Hour
		pick(0)
		pick(years)
		time.Sleep(10 * time.Second)
		pick(years, "minute")
		pick(0) // it was set right
		time.Sleep(24*time.Hour + time.Second)
		pick(0)
		time.Sleep(59 * time.Minute)
		pick(0, "minute")
		time.Sleep(time.Minute)
		pick(0, "day", "minute")
	})
}
