package catalog

import (
	"reflect"
	"time"
)

// A node is up while its server's session lasts, so the age of its report says nothing about it. Every report makes all
// controllers write to their disks, and an idle node therefore stops repeating itself.

const (
	// An unchanged report is still repeated for repeatReportFor, because each one resets the writers' estimates
	// of free space. After that it is repeated every idleReportEvery.
	repeatReportFor = 20 * time.Second
	idleReportEvery = 30 * time.Minute
	// A smaller change of the space that other programs use is no news, and neither is a lower load.
	minReportedBytes = 16 << 20
	minReportedLoad  = 1e-4
)

// sentReport is the last report that a session has written for a node.
type sentReport struct {
	NodeReport
	changed time.Time // changed is the time of the last report that had news.
}

// next returns what to remember once r is written, and whether it is time to write it.
func (s sentReport) next(r NodeReport, st *State) (_ sentReport, due bool) {
	every := reportEvery(len(st.Nodes))
	switch {
	case s.At.IsZero() || r.At.Before(s.At) || hasNews(s.NodeReport, r):
		s.changed = r.At
	case s.At.Sub(s.changed) >= repeatReportFor:
		every = idleReportEvery
	}
	return sentReport{r, s.changed}, worthTelling(s.NodeReport, r, every)
}

// hasNews reports whether r differs from the last report by more than an idle node's noise.
func hasNews(last, r NodeReport) bool {
	moved := max(r.Free-last.Free, last.Free-r.Free)
	if r.Held() == last.Held() && moved < min(minReportedBytes, r.Total/1000) {
		r.Free, r.Other = last.Free, last.Other
	}
	if max(r.Load, last.Load) < minReportedLoad {
		r.Load = last.Load
	}
	r.At = last.At
	return !reflect.DeepEqual(last, r)
}

// forgetReports has the next report of each node written, whatever it says.
func (s *Session) forgetReports() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.mu.reports)
}
