package offsite

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// groupChoice is the group that a medium is taken from.
type groupChoice struct {
	*group
	follows string // follows names the medium whose earlier restore has decided the choice, if any.
}

// justAfter returns a value for --at that includes a time.
func justAfter(t time.Time) string { return t.Add(time.Second).UTC().Format(time.RFC3339) }

func (g *group) describe() string {
	return fmt.Sprintf("the group %q of %s", g.Series, g.Time.UTC().Format(time.RFC3339))
}

func (g *group) restoresAll(sources []string) bool {
	return !slices.ContainsFunc(sources, func(source string) bool { return !g.restores(source) })
}

// substitute returns the group's copy of a medium in place of a newer one, and notes that in p.
func (g groupChoice) substitute(p *Plan, newest Copy) Copy {
	c := g.copies[newest.Medium]
	c.Location = newest.Location
	if c.Version != newest.Version {
		why := "since not all its group has a copy of that instant"
		if g.follows != "" {
			why = fmt.Sprintf("to match the earlier restore of %q", g.follows)
		}
		p.Notes = append(p.Notes, fmt.Sprintf("passed over: %s, %s; taking %s from %s", newest.Label(), why, c.Label(), g.describe()))
	}
	return c
}

// Together changes a plan that has the result of One for each of specs, so that media of one series
// come from the newest group that has them all. A copy that was named by version or ID stays.
func (ch Chooser) Together(p *Plan, specs []string) error {
	all := ch.grouping(math.MaxInt)
	groups := all.groups
	members, free := map[series]int{}, map[int]bool{}
	for i, c := range p.Copies {
		_, byName, _ := ch.lookup(specs[i])
		free[i] = !strings.Contains(specs[i], "@") && (byName || history{source: c.Medium}.hasSource(specs[i]))
		if free[i] {
			s := all.seriesOf[c.Medium]
			members[s]++
			groups[s] = filter(groups[s], func(g *group) bool {
				member, found := g.copies[c.Medium]
				// A former name does not stand for the medium's later copies.
				eligible := found && member.ID <= c.ID
				acceptsDamage := ch.AllowHoles || member.Version == c.Version
				return eligible && (acceptsDamage || g.restores(c.Medium))
			})
		}
	}
	var chosen []Copy
	later := ch.laterSnapshots()
	for i, c := range p.Copies {
		if s := all.seriesOf[c.Medium]; free[i] && s.name != "" && members[s] > 1 {
			if len(groups[s]) == 0 {
				return api.WithHint(fmt.Errorf("%q and the other media of %q have no copies of one instant: %w", specs[i], s.name, atoll.ErrInvalid),
					"to restore different instants, name their versions")
			}
			h := ch.media[slices.IndexFunc(ch.media, func(h history) bool { return h.source == c.Medium })]
			if err := h.checkCurrent(groups[s][0], c); err != nil {
				return err
			}
			if g := groups[s][0]; g.copies[c.Medium].Version != c.Version {
				p.Copies[i] = groupChoice{group: g}.substitute(p, c)
			}
		}
		if free[i] {
			other := later[p.Copies[i].Meta.Group]
			if other != c.Location.Name && slices.ContainsFunc(p.Copies, func(c Copy) bool { return c.Location.Name == other }) {
				return otherInstant(p.Copies[i], other)
			}
			chosen = append(chosen, p.Copies[i])
		}
	}
	p.Notes = slices.Concat(p.Notes, ch.tornGroups(chosen), ungrouped(chosen))
	return ch.checkPartners(chosen, all.seriesOf)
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

// chooseGroups decides from which group All takes each medium that belongs to a series.
func (ch Chooser) chooseGroups(p *Plan) {
	grouped := ch.grouping(2) // As in bestGroup, only one scheduled group is passed over.
	all, members := grouped.groups, map[series][]history{}
	for _, h := range ch.until(ch.media) {
		if s := grouped.seriesOf[h.source]; s.name != "" {
			h.Deleted = ch.locationThen(h).Deleted
			members[s] = append(members[s], h)
		}
	}
	p.groups, p.laterSnapshots = map[string]groupChoice{}, ch.laterSnapshots()
	byName := func(a, b series) int { return cmp.Or(cmp.Compare(a.cluster, b.cluster), cmp.Compare(a.name, b.name)) }
	for _, s := range slices.SortedFunc(maps.Keys(all), byName) {
		// A medium that a complete group lacks had left the series by then, and belongs with older groups.
		for groups := all[s]; len(groups) > 0; {
			n := slices.IndexFunc(groups, (*group).complete) + 1
			if n == 0 {
				n = len(groups)
			}
			ch.chooseAmong(p, groups[:n], all[s], members[s])
			groups = groups[n:]
		}
	}
}

// chooseAmong picks from groups, given the newest first, for those of media that occur in them and
// have none yet. Deleted media go with the live ones, unless they had left the series by then.
// An earlier restore may have begun any of all.
func (ch Chooser) chooseAmong(p *Plan, groups, all []*group, media []history) {
	known := map[string]bool{}
	for _, g := range groups {
		for source := range g.copies {
			known[source] = true
		}
	}
	media = filter(media, func(h history) bool { return known[h.source] && p.groups[h.source] == groupChoice{} })
	// Only the latest groups show that a medium never arrived, since retention thins the older ones.
	for latest := groups[0] == all[0]; len(media) > 0; latest = false {
		if ch.Live && !latest && !slices.ContainsFunc(media, func(h history) bool { return !h.Deleted }) {
			return
		}
		var deciding []history
		groups, deciding, media = decidingMedia(groups, media)
		best := bestGroup(groups, sourcesOf(deciding))
		if best == nil {
			if len(deciding) > 1 {
				p.Missing = append(p.Missing, fmt.Errorf("group of %q (its media come from different instants): %w", groups[0].Series, atoll.ErrNotExist))
			}
			continue
		}
		lacking := latest && p.reportUnknown(best, groups, len(known), media)
		joins := func(h history) bool { return lacking || best.has(h) || best.Size > 0 && h.outlived(best) }
		members := append(deciding, filter(media, joins)...)
		choice := ch.continueGroup(best, all, members)
		for _, h := range members {
			p.groups[h.source] = choice
		}
		media = slices.DeleteFunc(media, joins)
	}
}

func (g *group) has(h history) bool { return g.copies[h.source].ID != "" }

// outlived reports whether a medium may have been deleted only after a group was taken.
func (h history) outlived(g *group) bool { return h.Time.IsZero() || h.Time.After(g.Time) }

func sourcesOf(media []history) (sources []string) {
	for _, h := range media {
		sources = append(sources, h.source)
	}
	return sources
}

// decidingMedia splits off the media that the next group is chosen for, and returns the groups to
// choose from. Those media are the live ones, or else those that existed at the last group with any of them.
func decidingMedia(groups []*group, media []history) (_ []*group, deciding, rest []history) {
	decides := func(h history) bool { return !h.Deleted }
	if !slices.ContainsFunc(media, decides) {
		groups = groups[slices.IndexFunc(groups, func(g *group) bool { return slices.ContainsFunc(media, g.has) }):]
		decides = func(h history) bool { return groups[0].has(h) || h.outlived(groups[0]) }
	}
	return groups, filter(media, decides), filter(media, func(h history) bool { return !decides(h) })
}

// reportUnknown records and reports whether best has more members than are known from groups. A deleted
// medium counts only if it has a copy there, since another may have taken its place.
func (p *Plan) reportUnknown(best *group, groups []*group, known int, deleted []history) bool {
	if i := slices.IndexFunc(groups, func(g *group) bool { return g.Size > 0 }); best.Size == 0 && i >= 0 {
		best = groups[i] // Only a scheduled group says how many media there are.
	}
	n := best.Size - known + len(filter(deleted, func(h history) bool { return !best.has(h) }))
	if n > 0 {
		p.Missing = append(p.Missing, fmt.Errorf("copy of %d of the %d media in %s: %w", n, best.Size, best.describe(), atoll.ErrNotExist))
	}
	return n > 0
}

// bestGroup returns the newest group that is complete or has all sources. It passes over one scheduled
// group at most, which the end of the cluster may have interrupted: a medium that keeps failing must
// not take all others back with it. The fuller of the last two is then the best.
func bestGroup(groups []*group, sources []string) (best *group) {
	for _, g := range groups {
		outgrown := best != nil && best.intact > g.intact // Media have joined the rule since.
		switch {
		case g.complete() && !outgrown, g.restoresAll(sources):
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
func (ch Chooser) addFromGroup(p *Plan, h history, c Copy) {
	switch g := p.groups[c.Medium]; {
	case g.group == nil:
		c, notes := ch.preferResumable(h, h.Name, c)
		if other := cmp.Or(g.follows, p.laterSnapshots[c.Meta.Group]); other != "" {
			p.LeaveOut(c.Location, otherInstant(c, other))
			return
		}
		p.Copies, p.Notes = append(p.Copies, c), append(p.Notes, notes...)
	case g.restores(c.Medium):
		if err := h.checkCurrent(g.group, c); err != nil && g.follows == "" {
			p.LeaveOut(c.Location, err)
			return
		}
		p.Copies = append(p.Copies, g.substitute(p, c))
	default:
		at := justAfter(cmp.Or(c.Meta.Member.Time, c.Time))
		p.LeaveOut(c.Location, fmt.Errorf("copy of %q in %s (%s is of another instant; name it, or try --at %s): %w",
			c.Location.Name, g.describe(), c.Label(), at, atoll.ErrNotExist))
	}
}
