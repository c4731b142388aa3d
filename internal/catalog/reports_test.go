package catalog

import (
	"testing"
	"time"
)

func TestReportsOfIdleNode(t *testing.T) {
	for _, c := range []struct {
		name   string
		level  int
		change func(*NodeReport)
		want   int // So many reports are written in the minute after the change.
	}{
		{"nothing", Level, func(*NodeReport) {}, 0},
		{"noise", Level, func(r *NodeReport) { r.Free, r.Other, r.Load = r.Free-4096, 4096, 1e-6 }, 0},
		{"own files", Level, func(r *NodeReport) { r.Free -= 4096 }, 5},
		{"other files", Level, func(r *NodeReport) { r.Free, r.Other = r.Free-1<<30, 1<<30 }, 5},
		{"silence", Level, func(r *NodeReport) { r.Silent = true }, 5},
		{"scrub", Level, func(r *NodeReport) { r.Scrub = &Scrub{Damaged: 1} }, 5},
		{"clock set back", Level, func(r *NodeReport) { r.At = r.At.Add(-time.Hour) }, 5},
		{"an hour later", Level, func(r *NodeReport) { r.At = r.At.Add(time.Hour) }, 1},
		{"older servers", LevelQuiet - 1, func(*NodeReport) {}, 12},
	} {
		st, r := &State{Cluster: Cluster{Level: c.level}}, NodeReport{Total: 1 << 40, Free: 1 << 39, At: time.Unix(1e9, 0)}
		var last sentReport
		minute := func() (written int) {
			for range 60 {
				r.At = r.At.Add(time.Second)
				next, due := last.next(r, st)
				if due {
					last, written = next, written+1
				}
			}
			return written
		}
		minute()
		c.change(&r)
		got := minute()
		if got != c.want {
			t.Errorf("%s: %d reports, want %d", c.name, got, c.want)
		}
	}
}
