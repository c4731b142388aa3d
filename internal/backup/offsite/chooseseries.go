package offsite

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A rule copies its media in groups, each of one instant, and these groups form its series. A restore
// takes all media of a series from one group. If rule B has just replaced rule A, and B's first group
// was interrupted, the last instant with all media is in A's series. So a restore merges the series
// that a medium has been in since its last group that arrived in full.

// grouping says which media a restore keeps at one instant, and from which groups it can choose.
type grouping struct {
	seriesOf map[string]series   // The key is the source. A medium in no series has the zero value.
	groups   map[series][]*group // The newest group comes first.
}

// mergedSeries is a union-find structure: it maps a series to the one that it was merged into.
type mergedSeries map[series]series

// find returns the series that stands for s and for all that were merged with it.
func (m mergedSeries) find(s series) series {
	if into, ok := m[s]; ok {
		return m.find(into)
	}
	return s
}

func (m mergedSeries) merge(s, into series) {
	if m.find(s) != m.find(into) {
		m[m.find(s)] = m.find(into)
	}
}

// grouping sorts the readable copies until ch.At into the groups of merged series. It looks for a
// medium's former series among its last maxAttempts scheduled copies.
func (ch Chooser) grouping(maxAttempts int) grouping {
	media := narrow(ch.until(ch.media), func(_ history, c Copy) bool { return c.Unreadable == nil })
	stored, merged, seriesOf := groupsOf(media), mergedSeries{}, map[string]series{}
	for _, h := range media {
		for _, s := range h.recentSeries(stored, maxAttempts) {
			seriesOf[h.source] = cmp.Or(seriesOf[h.source], s) // The newest series absorbs the others.
			merged.merge(s, seriesOf[h.source])
		}
	}
	for source, s := range seriesOf {
		seriesOf[source] = merged.find(s)
	}
	groups := groupsBy(media, func(c Copy) catalog.CopyGroup {
		in, own := c.Meta.Member, seriesOf[c.Medium].name
		if in.ID == "" && own != "" { // The copy was made outside any group, so its snapshot counts as one.
			return catalog.CopyGroup{Series: own, ID: cmp.Or(c.Meta.Group, c.ID), Time: c.Time, Size: in.Size}
		}
		in.Series = merged.find(c.series()).name
		return in
	})
	for s := range groups {
		groups[s] = filter(groups[s], func(g *group) bool { return ch.At.IsZero() || !g.Time.After(ch.At) })
		for _, g := range groups[s] {
			g.Series = cmp.Or(g.storedSeries(), s.name)
		}
	}
	return grouping{seriesOf, groups}
}

// storedSeries returns the series that the group's copies name, if any. Messages call the group by it.
func (g *group) storedSeries() (name string) {
	for _, source := range slices.Sorted(maps.Keys(g.copies)) {
		name = cmp.Or(name, g.copies[source].series().name)
	}
	return name
}

// recentSeries returns the series of a medium's copies, from the newest back to its last group that
// arrived in full. It returns none for a medium that has left its series.
func (h history) recentSeries(stored map[series][]*group, maxAttempts int) (recent []series) {
	attempts := 0
	for i, c := range slices.Backward(h.copies) {
		s := c.series()
		if s.name == "" && c.Meta.Scheduled { // The medium is alone on its schedule.
			break
		}
		if s.name == "" { // A copy by command does not end the medium's membership.
			continue
		}
		at := slices.IndexFunc(stored[s], func(g *group) bool { return g.ID == c.Meta.Member.ID })
		onlyByCommandSince := len(recent) == 0 && i < len(h.copies)-1
		newerGroups := stored[s][:max(at, 0)]
		if onlyByCommandSince && slices.ContainsFunc(newerGroups, (*group).arrived) {
			break // The series has gone on without the medium.
		}
		recent = append(recent, s)
		if c.Meta.Scheduled {
			attempts++
		}
		arrived := at >= 0 && stored[s][at].arrived()
		if arrived || attempts == maxAttempts {
			break
		}
	}
	return recent
}

// checkCurrent refuses a group that may be long out of date: after it, and up to newest, the medium
// was copied outside any series, or by schedule without a group more than once.
func (h history) checkCurrent(g *group, newest Copy) error {
	end := slices.IndexFunc(h.copies, func(c Copy) bool { return c.ID == newest.ID }) + 1
	readable := filter(h.copies[:end], func(c Copy) bool { return c.Unreadable == nil })
	separate := 0
	for _, c := range slices.Backward(readable) {
		if c.Version == g.copies[h.source].Version {
			break
		}
		if c.Meta.Scheduled && c.Meta.Member.ID == "" {
			separate++
		}
		if separate > 1 || c.Meta.Member.Series == "" {
			return fmt.Errorf("%s was copied separately, after %s; name it, or try --at %s: %w",
				newest.Label(), g.describe(), justAfter(g.Time), atoll.ErrInvalid)
		}
	}
	return nil
}
