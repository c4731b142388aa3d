package catalog

import (
	"testing"
	"time"
)

func TestReportsOfIdleNode(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*NodeReport)
		want   int // So many reports are written in the minute after the change.
	}{
		{"nothing", func(*NodeReport) {}, 0},
		{"noise", func(r *NodeReport) { r.Free, r.Other, r.Load = r.Free-4096, 4096, 1e-6 }, 0},
		{"own files", func(r *NodeReport) { r.Free -= 4096 }, 5},
		{"other files", func(r *NodeReport) { r.Free, r.Other = r.Free-1<<30, 1<<30 }, 5},
		{"silence", func(r *NodeReport) { r.Silent = true }, 5},
		{"scrub", func(r *NodeReport) { r.Scrub = &Scrub{Damaged: 1} }, 5},
		{"clock set back", func(r *NodeReport) { r.At = r.At.Add(-time.Hour) }, 5},
		{"an hour later", func(r *NodeReport) { r.At = r.At.Add(time.Hour) }, 1},
	} {
		st, r := &State{}, NodeReport{Total: 1 << 40, Free: 1 << 39, At: time.Unix(1e9, 0)}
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
