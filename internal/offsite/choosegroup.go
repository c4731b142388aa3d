package offsite

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
)

// groups returns the groups of each series until ch.At, the newest first.
func (ch Chooser) groups() map[series][]*group {
	all := groupsOf(ch.until(ch.media))
	for s, groups := range all {
		all[s] = filter(groups, func(g *group) bool { return ch.At.IsZero() || !g.Time.After(ch.At) })
	}
	return all
}

func (g *group) describe() string {
	return fmt.Sprintf("the group %q of %s", g.Series, g.Time.UTC().Format(time.RFC3339))
}

func (g *group) restoresAll(sources []string) bool {
	return !slices.ContainsFunc(sources, func(source string) bool { return !g.restores(source) })
}

// substitute returns the group's copy of a medium in place of a newer one, and notes that in p.
func (g *group) substitute(p *Plan, newest Copy) Copy {
	c := g.copies[newest.Medium]
	if c.Location = newest.Location; c.Version != newest.Version {
		p.Notes = append(p.Notes, fmt.Sprintf("passed over: %s, since not all its group has a copy of that instant; taking %s from %s",
			newest.Label(), c.Label(), g.describe()))
	}
	return c
}

// Together changes a plan that has the result of One for each of specs, so that media of one series
// come from the newest group that has them all. A copy that was named by version or ID stays.
func (ch Chooser) Together(p *Plan, specs []string) error {
	groups := ch.groups()
	members, free := map[series]int{}, map[int]bool{}
	for i, c := range p.Copies {
		_, byName, _ := ch.lookup(specs[i])
		if free[i] = !strings.Contains(specs[i], "@") && (byName || history{source: c.Medium}.hasSource(specs[i])); free[i] {
			members[c.series()]++
			// A former name does not stand for the medium's later copies.
			groups[c.series()] = filter(groups[c.series()], func(g *group) bool { return g.restores(c.Medium) && g.copies[c.Medium].ID <= c.ID })
		}
	}
	var chosen []Copy
	for i, c := range p.Copies {
		if s := c.series(); free[i] && s.name != "" && members[s] > 1 {
			if len(groups[s]) == 0 {
				return api.WithHint(fmt.Errorf("%q and the other media of %q have no copies of one instant: %w", specs[i], s.name, atoll.ErrInvalid),
					"to restore different instants, name their versions, or restore one medium at a time")
			}
			p.Copies[i] = groups[s][0].substitute(p, c)
		}
		if free[i] {
			chosen = append(chosen, p.Copies[i])
		}
	}
	p.Notes = slices.Concat(p.Notes, ch.tornGroups(chosen), ungrouped(chosen))
	return nil
}

// ungrouped has a note if several scheduled copies are chosen and one was taken alone, as release
// 0.2.0 took them all.
func ungrouped(chosen []Copy) []string {
	scheduled := filter(chosen, func(c Copy) bool { return c.Meta.Scheduled })
	alone := filter(scheduled, func(c Copy) bool { return c.Meta.Member.ID == "" && c.Meta.Group == "" })
	if len(scheduled) < 2 || len(alone) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the copies are not of one instant: %d of them, such as %s, had a snapshot of their own", len(alone), alone[0].Label())}
}

// chooseGroups decides from which group All takes each live medium that belongs to a series.
func (ch Chooser) chooseGroups(p *Plan) {
	members := map[series][]string{}
	for _, h := range ch.until(ch.media) {
		readable := filter(h.copies, func(c Copy) bool { return c.Unreadable == nil })
		if len(readable) > 0 && !ch.locationThen(h).Deleted {
			s := readable[len(readable)-1].series()
			members[s] = append(members[s], h.source)
		}
	}
	p.groups = map[string]*group{}
	all := ch.groups()
	byName := func(a, b series) int { return cmp.Or(cmp.Compare(a.cluster, b.cluster), cmp.Compare(a.name, b.name)) }
	for _, s := range slices.SortedFunc(maps.Keys(all), byName) {
		// A medium that a complete group lacks had left the series by then, and belongs with older groups.
		for groups := all[s]; len(groups) > 0; {
			n := slices.IndexFunc(groups, (*group).complete) + 1
			if n == 0 {
				n = len(groups)
			}
			p.chooseGroup(groups[:n], members[s])
			groups = groups[n:]
		}
	}
}

// chooseGroup picks one of groups, given the newest first, for those of sources that occur in them
// and have none yet.
func (p *Plan) chooseGroup(groups []*group, sources []string) {
	known := map[string]bool{}
	for _, g := range groups {
		for source := range g.copies {
			known[source] = true
		}
	}
	sources = filter(sources, func(source string) bool { return known[source] && p.groups[source] == nil })
	best := bestGroup(groups, sources)
	if len(sources) == 0 || best == nil {
		return
	}
	for _, source := range sources {
		p.groups[source] = best
	}
	if n := best.Size - len(known); n > 0 {
		p.Missing = append(p.Missing, fmt.Errorf("copy of %d of the %d media in %s: %w", n, best.Size, best.describe(), atoll.ErrNotExist))
	}
}

// bestGroup returns the newest group that is complete or has all sources. It passes over one scheduled
// group at most, which the end of the cluster may have interrupted: a medium that keeps failing must
// not take all others back with it. The fuller of the last two is then the best.
func bestGroup(groups []*group, sources []string) (best *group) {
	for _, g := range groups {
		switch {
		case g.complete() || g.restoresAll(sources):
			return g
		case g.Size == 0:
		case best == nil:
			best = g
		case g.intact > best.intact:
			return g
		default:
			return best
		}
	}
	return best
}

// addFromGroup plans the restore of a medium from its group, given its newest intact copy.
func (p *Plan) addFromGroup(c Copy) {
	switch g := p.groups[c.Medium]; {
	case g == nil:
		p.Copies = append(p.Copies, c)
	case g.restores(c.Medium):
		p.Copies = append(p.Copies, g.substitute(p, c))
	default:
		at := cmp.Or(c.Meta.Member.Time, c.Time).Add(time.Second).UTC().Format(time.RFC3339)
		p.LeaveOut(c.Location, fmt.Errorf("copy of %q in %s (%s is of another instant; name it, or try --at %s): %w",
			c.Location.Name, g.describe(), c.Label(), at, atoll.ErrNotExist))
	}
}
