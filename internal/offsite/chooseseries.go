package offsite

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/atoll"
)

// grouping says which media a restore keeps at one instant, and from which groups it can choose.
type grouping struct {
	seriesOf map[string]series   // The key is the source.
	groups   map[series][]*group // The newest group comes first.
}

// grouping sorts the copies until ch.At. A rule that replaces another continues its series until one
// of its own groups has arrived in full, or a medium has been in maxAttempts of them.
func (ch Chooser) grouping(maxAttempts int) grouping {
	media := narrow(ch.until(ch.media), func(_ history, c Copy) bool { return c.Unreadable == nil })
	stored, parents := groupsOf(media), map[series]series{}
	root := func(s series) series {
		for parents[s].name != "" {
			s = parents[s]
		}
		return s
	}
	out := grouping{seriesOf: map[string]series{}}
	for _, h := range media {
		recent := h.recentSeries(stored, maxAttempts)
		for _, s := range recent {
			if out.seriesOf[h.source] = s; root(s) != root(recent[0]) {
				parents[root(s)] = root(recent[0])
			}
		}
	}
	originals := map[string]Copy{}
	for _, h := range media {
		own := root(out.seriesOf[h.source])
		out.seriesOf[h.source] = own
		for i, c := range h.copies {
			originals[c.ID] = c
			m := &h.copies[i].Meta.Member
			if m.Series = root(c.series()).name; m.ID == "" && own.name != "" { // Its snapshot stands in for a group.
				m.Series, m.ID, m.Time = own.name, cmp.Or(c.Meta.Group, c.ID), c.Time
			}
		}
	}
	out.groups = groupsOf(media)
	for s, groups := range out.groups {
		for _, g := range groups {
			for source, c := range g.copies {
				g.copies[source], g.Series = originals[c.ID], cmp.Or(originals[c.ID].Meta.Member.Series, g.Series)
			}
		}
		out.groups[s] = filter(groups, func(g *group) bool { return ch.At.IsZero() || !g.Time.After(ch.At) })
	}
	return out
}

func (g *group) arrived() bool { return g.Size > 0 && len(g.copies) >= g.Size }

// recentSeries returns the series of a medium's copies, back to its last group that arrived in full.
func (h history) recentSeries(stored map[series][]*group, maxAttempts int) (recent []series) {
	for i, c := range slices.Backward(h.copies) {
		s := c.series()
		if s.name == "" && c.Meta.Scheduled { // The medium is alone on its schedule.
			break
		}
		if s.name == "" {
			continue
		}
		at := slices.IndexFunc(stored[s], func(g *group) bool { return g.ID == c.Meta.Member.ID })
		if len(recent) == 0 && i < len(h.copies)-1 && slices.ContainsFunc(stored[s][:max(at, 0)], (*group).arrived) {
			break // The series has gone on without the medium, which is now copied by command.
		}
		if recent = append(recent, s); c.Meta.Scheduled {
			maxAttempts--
		}
		if maxAttempts == 0 || at >= 0 && stored[s][at].arrived() {
			break
		}
	}
	return recent
}

// checkCurrent refuses a group that may be long out of date: after it, and up to newest, the medium
// was copied outside any series, or by schedule without a group more than once.
func (h history) checkCurrent(g *group, newest Copy) error {
	separate, reached := 0, false
	for _, c := range slices.Backward(h.copies) {
		if reached = reached || c.ID == newest.ID; !reached || c.Unreadable != nil {
			continue
		}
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
