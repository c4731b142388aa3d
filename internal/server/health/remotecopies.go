package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// copyProblems returns, for each remote, a problem for the media whose copies are overdue, a
// note for the others whose last attempt failed, and a problem for each paused rule. The leader publishes them. Their texts do not
// change with the time, since every change is written to the catalog.
func copyProblems(st *catalog.State, now time.Time) (out []catalog.Problem) {
	overdue, failed := map[string][]catalog.RemoteCopy{}, map[string][]catalog.RemoteCopy{}
	for key, c := range st.RemoteCopies.All() {
		if c.Overdue(now) {
			overdue[key.Remote] = append(overdue[key.Remote], c)
		} else if c.Error != "" && !c.Trashed {
			failed[key.Remote] = append(failed[key.Remote], c)
		}
	}
	for _, remote := range slices.Sorted(maps.Keys(st.Remotes)) {
		add := func(code string, severity catalog.Severity, text, fix string) {
			out = append(out, catalog.Problem{Code: code, Severity: severity, Object: remote, Text: text, Fix: fix, Private: true})
		}
		for _, r := range pausedRules(st, remote) {
			severity, text := catalog.SeverityNote, fmt.Sprintf("rule %q is paused, and copies nothing to remote %s", r.Name, remote)
			if missedRun(r, now) {
				severity, text = catalog.SeverityDegraded, text+"; it has missed a run"
			}
			fix := fmt.Sprintf("run %q, or remove the rule", "atoll remote rule resume "+r.Name)
			if !st.Remotes[remote].AsOf.IsZero() {
				fix = "remove the rule, and set it again for a remote without --as-of"
			}
			add("copy-paused", severity, text, fix)
			out[len(out)-1].Object += "/" + r.Name
		}
		look := fmt.Sprintf("%q shows each medium's last copy and error", "atoll remote status "+remote)
		if copies := overdue[remote]; len(copies) > 0 {
			c, subject := oldestOf(copies)
			last := "there is no good copy"
			if !c.Last.Time.IsZero() {
				last = "the last good one is of " + c.Last.Time.UTC().Format("2006-01-02 15:04 UTC")
			}
			if c.Error == "" && c.Scheduled {
				look = fmt.Sprintf(`"atoll task ls" shows a copy that still runs; if none does, check %q`, "atoll schedule "+c.Name)
			}
			add("copy-overdue", catalog.SeverityDegraded, fmt.Sprintf("the copy of %s at remote %s is overdue: %s", subject, remote, last), look)
		}
		if copies := failed[remote]; len(copies) > 0 {
			_, subject := oldestOf(copies)
			add("copy-failed", catalog.SeverityNote, fmt.Sprintf("the last copy of %s to remote %s failed", subject, remote),
				fmt.Sprintf("%q shows why", "atoll remote status "+remote))
		} else if slices.ContainsFunc(st.RulesFor(remote), func(r catalog.RemoteRule) bool { return !r.Paused && r.State.Error != "" }) {
			add("copy-failed", catalog.SeverityNote, fmt.Sprintf("the last group of copies to remote %s is incomplete", remote), `"atoll remote rule ls" shows why`)
		}
	}
	return slices.Concat(out, storeDamageProblems(st), storeLockProblems(st, now))
}

// pausedRules returns the paused rules of a remote, except those whose paths active rules have taken over.
func pausedRules(st *catalog.State, remote string) []catalog.RemoteRule {
	uncovered := func(path string) bool {
		_, covered := st.RuleOf(remote, path)
		return !covered
	}
	return slices.DeleteFunc(st.RulesFor(remote), func(r catalog.RemoteRule) bool {
		takenOver := len(r.Paths) > 0 && !slices.ContainsFunc(r.Paths, uncovered)
		return !r.Paused || takenOver
	})
}

// missedRun reports whether a rule has been paused for longer than its interval.
func missedRun(r catalog.RemoteRule, now time.Time) bool {
	periods, _ := settings.ParseSchedule(r.Keep) // The schedule was checked when it was set.
	return now.Sub(r.State.Since) > settings.Interval(periods)
}

// oldestOf returns the oldest of some copies, and a phrase that names their media.
func oldestOf(copies []catalog.RemoteCopy) (catalog.RemoteCopy, string) {
	c := slices.MinFunc(copies, func(a, b catalog.RemoteCopy) int {
		return cmp.Or(a.Last.Time.Compare(b.Last.Time), cmp.Compare(a.Name, b.Name))
	})
	if len(copies) == 1 {
		return c, fmt.Sprintf("%q", c.Name)
	}
	return c, fmt.Sprintf("%q and %d more", c.Name, len(copies)-1)
}

// copyCollector shows how current the copies at remotes are.
type copyCollector struct {
	s                                *Monitor
	age, sent, overdue, failed, each *prometheus.Desc
	paused                           *prometheus.Desc
}

func newCopyCollector(s *Monitor) copyCollector {
	const leader = " Exported by the leader only."
	return copyCollector{
		s:       s,
		age:     healthDesc("remote_copy_age_seconds", "Age of the data in a medium's last good copy at a remote; absent before the first."+leader, "name", "remote"),
		sent:    healthDesc("remote_copy_sent_bytes", "Bytes that a medium's last good copy sent to a remote."+leader, "name", "remote"),
		each:    healthDesc("remote_copy_overdue", "1 if a medium's copy at a remote is overdue, else 0."+leader, "name", "remote"),
		overdue: healthDesc("remote_overdue_media", "Media whose copy at a remote is overdue."+leader, "remote"),
		paused:  healthDesc("remote_paused_rules", "Paused rules of a remote whose media no other rule has taken over."+leader, "remote"),
		failed:  healthDesc("remote_failed_media", "Media whose last attempt at a copy to a remote failed."+leader, "remote"),
	}
}

// Describe implements prometheus.Collector.
func (c copyCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.age, c.sent, c.each, c.overdue, c.failed, c.paused} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c copyCollector) Collect(out chan<- prometheus.Metric) {
	if c.s.leads() {
		c.collect(c.s.cat.State(), time.Now(), out)
	}
}

func (c copyCollector) collect(st *catalog.State, now time.Time, out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	overdue, failed := map[string]float64{}, map[string]float64{}
	// Just after a rename two records may have one name, and a repeated series fails the whole scrape.
	byName := map[[2]string]catalog.RemoteCopy{}
	for key, state := range st.RemoteCopies.All() {
		if labels := [2]string{state.Name, key.Remote}; !state.Trashed && !state.Last.Time.Before(byName[labels].Last.Time) {
			byName[labels] = state
		}
	}
	for labels, state := range byName {
		late := 0.
		if state.Overdue(now) {
			late = 1
		}
		overdue[labels[1]] += late
		if state.Error != "" {
			failed[labels[1]]++
		}
		gauge(c.each, late, labels[:]...)
		if !state.Last.Time.IsZero() {
			gauge(c.age, max(now.Sub(state.Last.Time).Seconds(), 0), labels[:]...)
			gauge(c.sent, float64(state.Last.Bytes), labels[:]...)
		}
	}
	for remote := range st.Remotes {
		gauge(c.overdue, overdue[remote], remote)
		gauge(c.failed, failed[remote], remote)
		gauge(c.paused, float64(len(pausedRules(st, remote))), remote)
	}
}
