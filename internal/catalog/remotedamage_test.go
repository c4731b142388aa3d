package catalog

import (
	"testing"
	"time"
)

func TestScrubDue(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		remote Remote
		want   bool
	}{
		"new":                  {Remote{Created: now.Add(-6 * day)}, false},
		"a week old":           {Remote{Created: now.Add(-7 * day)}, true},
		"scrubbed yesterday":   {Remote{Scrub: RemoteScrub{Started: now.Add(-day)}}, false},
		"the clock was ahead":  {Remote{Scrub: RemoteScrub{Started: now.Add(30 * day)}}, true},
		"off":                  {Remote{Scrub: RemoteScrub{Off: true}}, false},
		"a cluster":            {Remote{Kind: RemoteCluster}, false},
		"read-only":            {Remote{ReadOnly: true}, false},
		"read-only, turned on": {Remote{ReadOnly: true, Scrub: RemoteScrub{Interval: day}}, true},
	} {
		if got := c.remote.ScrubDue(now); got != c.want {
			t.Errorf("%s: due is %v", name, got)
		}
	}
}
