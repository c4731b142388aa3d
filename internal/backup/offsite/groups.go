package offsite

import (
	"cmp"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// group is what a store has of the copies that were taken at one instant.
type group struct {
	catalog.CopyGroup
	rule    string          // The rule is empty for the copies of schedules.
	copies  map[string]Copy // The key is the source.
	intact  int             // intact counts the copies that restore.
	earlier []*group        // These groups precede this one in a medium's history.

	dropped  int  // groupSummary has dropped so many from copies.
	misdated bool // One of those had a wrong date.
}

// arrived reports whether the store has a copy of every member, and complete whether all of them restore.
func (g *group) arrived() bool  { return g.Size > 0 && len(g.copies)+g.dropped >= g.Size }
func (g *group) complete() bool { return g.Size > 0 && g.intact >= g.Size }

// restores reports whether the group has an intact copy of a medium.
func (g *group) restores(source string) bool {
	c, found := g.copies[source]
	return found && c.Restorable() == nil
}

// series identifies a succession of groups in a store.
type series struct{ cluster, name string }

func (c Copy) series() series { return series{clusterOf(c.Medium), c.Meta.Member.Series} }

// groupsOf returns the groups of each series, the newest first. The media's histories give the order,
// and times decide only between groups that no medium links.
func groupsOf(media []history) map[series][]*group { return groupsBy(media, Copy.member) }

func (c Copy) member() catalog.CopyGroup { return c.Meta.Member }

// groupsBy is groupsOf with each copy in the group that groupOf returns, or in none if that has no ID.
func groupsBy(media []history, groupOf func(Copy) catalog.CopyGroup) map[series][]*group {
	found := groupSet{}
	found.add(media, groupOf)
	return found.ordered()
}

// groupSet has the groups of each series by their IDs.
type groupSet map[series]map[string]*group

func (found groupSet) add(media []history, groupOf func(Copy) catalog.CopyGroup) {
	for _, h := range media {
		previous := map[series]*group{}
		for _, c := range h.copies {
			in := groupOf(c)
			s, id := series{clusterOf(c.Medium), in.Series}, in.ID
			if id == "" {
				continue
			}
			if found[s] == nil {
				found[s] = map[string]*group{}
			}
			if found[s][id] == nil {
				found[s][id] = &group{CopyGroup: in, rule: c.Meta.Rule, copies: map[string]Copy{}}
			}
			g := found[s][id]
			if !g.restores(h.source) { // A retry may have stored the version twice.
				g.copies[h.source] = c
				if c.Restorable() == nil {
					g.intact++
				}
			}
			if p := previous[s]; p != nil && !slices.Contains(g.earlier, p) {
				g.earlier = append(g.earlier, p)
			}
			previous[s] = g
		}
	}
}

func (found groupSet) ordered() map[series][]*group {
	ordered := map[series][]*group{}
	for s, groups := range found {
		ordered[s] = newestFirst(slices.Collect(maps.Values(groups)))
	}
	return ordered
}

// newestFirst sorts groups topologically.
func newestFirst(groups []*group) (sorted []*group) {
	seen := map[*group]bool{}
	var visit func([]*group)
	visit = func(groups []*group) {
		slices.SortFunc(groups, func(a, b *group) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
		for _, g := range groups {
			if !seen[g] {
				seen[g] = true
				visit(g.earlier)
				sorted = append(sorted, g)
			}
		}
	}
	visit(groups)
	slices.Reverse(sorted)
	return sorted
}

// keptGroups returns the IDs of the groups of a series, given the newest first, that retention keeps
// whole. The periods are counted with and without damaged groups, so that those replace none. A group
// that has not arrived in full does not count.
func keptGroups(rules []settings.Rule, groups []*group) map[string]bool {
	kept := map[string]bool{}
	groups = filter(groups, func(g *group) bool { return g.Size > 0 })
	if len(groups) > 1 && !groups[0].complete() { // A restore may prefer the group before, even if that is incomplete too.
		kept[groups[1].ID] = true
	}
	for _, counts := range []func(*group) bool{(*group).complete, (*group).arrived} {
		var counted []Copy
		for _, g := range slices.Backward(filter(groups, counts)) {
			var c Copy
			c.ID, c.Time, c.Meta.Rule, c.misdated = g.ID, g.Time, g.rule, g.misdated
			counted = append(counted, c)
		}
		for _, c := range keptByAny(rules, counted) {
			kept[c.ID] = true
		}
	}
	return kept
}

// policy is the retention of a medium. It applies to the copies of one rule, or for "" to those of
// the medium's own schedule, so a medium that changes its rule loses no history.
type policy struct{ rule, keep, at, zone string }

func policyOf(r catalog.RemoteRule) policy { return policy{r.Name, r.Keep, r.At, r.TimeZone} }

func (p policy) periods() ([]settings.Rule, error) {
	return settings.ParseScheduleAt(p.keep, p.at, p.zone)
}

// policiesOf returns the retention of this cluster's media at a remote, by their sources.
func policiesOf(st *catalog.State, remote string) map[string]policy {
	policies := map[string]policy{}
	for key, c := range st.RemoteCopies.All() {
		rule, ruled := st.RemoteRules[c.Rule]
		switch source := sourceName(st.Cluster.ID, key.Medium); {
		case key.Remote != remote:
		case c.Scheduled:
			policies[source] = policy{keep: c.Keep}
		case ruled && !rule.Paused && rule.Remote == remote:
			policies[source] = policyOf(rule)
		}
	}
	return policies
}

// groupSummary is what retention has to know of all media to decide on one. It holds no copies.
type groupSummary struct {
	groups groupSet
	newest map[string]bool // newest has the results of newestGroups.
}

func newGroupSummary() groupSummary { return groupSummary{groupSet{}, map[string]bool{}} }

// add counts the copies of further media.
func (s groupSummary) add(l Listing, policies map[string]policy) {
	maps.Copy(s.newest, l.newestGroups(policies))
	s.groups.add(l.media, Copy.member)
	for _, groups := range s.groups {
		for _, g := range groups {
			for _, c := range g.copies {
				g.dropped, g.misdated = g.dropped+1, g.misdated || c.misdated
			}
			g.copies = map[string]Copy{}
		}
	}
}

// expiredUnder returns the copies that neither their medium's retention nor their group keeps. The
// listing must have all media of those groups.
func (l Listing) expiredUnder(policies map[string]policy) ([]Copy, error) {
	all := newGroupSummary()
	all.add(l, policies)
	return l.expiredAmong(all, policies)
}

// expiredAmong is expiredUnder for some of the media in a summary.
func (l Listing) expiredAmong(all groupSummary, policies map[string]policy) (out []Copy, err error) {
	type retention struct {
		series
		policy
	}
	groups, kept := all.groups.ordered(), map[retention]map[string]bool{}
	newest, periods := all.newest, map[policy][]settings.Rule{}
	for _, h := range l.media {
		p := policies[h.source]
		if periods[p] == nil {
			periods[p], err = p.periods()
			for i := range periods[p] {
				periods[p][i].Keep += l.extraPeriods
			}
		}
		if err != nil {
			return nil, err
		}
		rules := periods[p]
		var old []Copy
		for _, c := range expired(rules, filter(h.copies, func(c Copy) bool { return c.Meta.Rule == p.rule })) {
			key := retention{c.series(), p}
			if kept[key] == nil {
				kept[key] = keptGroups(rules, groups[key.series])
			}
			if id := c.Meta.Member.ID; !kept[key][id] && !newest[id] {
				old = append(old, c)
			}
		}
		out = append(out, h.assertExpired(h.expiredWithMarks(old, p.rule), p.rule)...)
	}
	return out, nil
}

// newestGroups returns the IDs of the groups that hold the newest intact copy of a current member. Even
// if no group is complete, each medium can then be restored with the others of its instant.
func (l Listing) newestGroups(policies map[string]policy) map[string]bool {
	ids := map[string]bool{}
	for _, h := range l.media {
		p, current := policies[h.source]
		intact := filter(h.copies, func(c Copy) bool { return c.Meta.Scheduled && c.Meta.Rule == p.rule && c.Restorable() == nil })
		if current && len(intact) > 0 {
			ids[intact[len(intact)-1].Meta.Member.ID] = true
		}
	}
	delete(ids, "")
	return ids
}

// unaffectedBy returns the copies whose retention does not depend on which copies of a medium are intact.
func unaffectedBy(h history, copies []Copy) []Copy {
	shared := map[series]bool{}
	for _, c := range h.copies {
		if c.Meta.Member.Size > 0 {
			shared[c.series()] = true
		}
	}
	return filter(copies, func(c Copy) bool { return c.Medium != h.source && !shared[c.series()] })
}

// awaitsGroup reports whether other copies of a job's group are still expected to arrive.
func awaitsGroup(st *catalog.State, j catalog.RemoteJob) bool {
	if j.Group.ID == "" {
		return false
	}
	for _, other := range st.RemoteJobs.All() {
		if other.Group.ID != j.Group.ID || !other.Active() {
			continue
		}
		c := st.RemoteCopies.Get(catalog.RemoteCopyKey{Medium: other.Medium, Remote: other.Remote})
		if c.Error == "" && c.Last.Version < other.Version {
			return true
		}
	}
	return false
}
