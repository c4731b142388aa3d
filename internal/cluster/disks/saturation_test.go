package disks

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/storage/node"
)

func TestSaturationGauge(t *testing.T) {
	// In a phase, so many appends end every so many seconds, each after a wait.
	type phase struct {
		seconds, every, appends int
		wait                    time.Duration
	}
	overload := phase{30, 3, 100, 3 * time.Second}
	for name, c := range map[string]struct {
		phases             []phase
		saturated, appends bool
	}{
		"a bulk load":            {[]phase{{60, 1, 150, 500 * time.Millisecond}}, false, true},
		"a disk that spins up":   {[]phase{{4, 4, 1, 4 * time.Second}, {2, 1, 0, 0}}, false, true},
		"long rounds":            {[]phase{overload}, true, true},
		"one quick second":       {[]phase{overload, {1, 1, 100, time.Millisecond}}, true, true},
		"the end of an overload": {[]phase{overload, {5, 1, 100, time.Millisecond}}, false, true},
		"no more requests":       {[]phase{overload, {10, 1, 0, 0}}, false, false},
	} {
		var g saturationGauge
		var w node.Work
		var saturated, appends bool
		now := time.Now()
		for _, p := range c.phases {
			for second := 1; second <= p.seconds; second++ {
				if n := int64(p.appends); second%p.every == 0 {
					w.Requests, w.Appends, w.All = w.Requests+n, w.Appends+n, w.All+time.Duration(n)*p.wait
				}
				now = now.Add(time.Second)
				saturated, appends = g.observe(now, w, 0)
			}
		}
		if saturated != c.saturated || appends != c.appends {
			t.Errorf("%s: saturated is %v, and appends %v", name, saturated, appends)
		}
	}
}
