package offsite

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// nextRun is the ID of the group that a preview assumes.
const nextRun = "next"

// Expired returns the copies that the present rules and schedules do not keep. The listing must be of all media.
func (l Listing) Expired(ctx context.Context, cat *catalog.Catalog) ([]Copy, error) {
	old, err := l.expiredUnder(policiesOf(cat.State(), l.remote))
	if err != nil {
		return nil, err
	}
	aged, err := l.agedOut(ctx, cat, cat.State().RulesFor(l.remote), cat.Clock().Read())
	return append(old, without(aged, old)...), err
}

// ExpiringWithRule returns the copies that would be deleted because a rule is set, by the end of the run that
// then begins. A paused rule counts as resumed. The listing must be of all media.
func (l Listing) ExpiringWithRule(ctx context.Context, cat *catalog.Catalog, rule catalog.RemoteRule, now time.Time) ([]Copy, error) {
	st, previous := cat.State(), cat.State().RemoteRules[rule.Name]
	rule.Paused, previous.Paused = false, false
	changed := &catalog.State{RemoteRules: map[string]catalog.RemoteRule{}}
	maps.Copy(changed.RemoteRules, st.RemoteRules)
	changed.RemoteRules[rule.Name] = rule

	before, after, members := map[string]policy{}, map[string]policy{}, map[string]bool{}
	for source, c := range l.records(st) {
		next, _ := changed.RuleOf(rule.Remote, c.Name)
		if next.Name == "" {
			continue
		}
		after[source] = policyOf(next) // A medium may return to a wider rule, which has old copies of it.
		if c.Rule == next.Name || next.Name == previous.Name && previous.Covers(c.Name) {
			before[source] = policyOf(st.RemoteRules[next.Name])
		}
		if next.Name == rule.Name && !c.Trashed {
			members[source] = true
		}
	}
	expiring, err := l.withRun(rule.Name, members, now).expiredOnlyUnder(after, before)
	if err != nil {
		return nil, err
	}
	reading := cat.Clock().Read()
	reading.Now = now
	aged, err := l.agedOut(ctx, cat, []catalog.RemoteRule{rule}, reading)
	if err != nil {
		return nil, err
	}
	agedAnyway, err := l.agedOut(ctx, cat, []catalog.RemoteRule{previous}, reading)
	return append(expiring, without(aged, agedAnyway)...), err
}

// records returns the records of this cluster's media at the remote, by their sources. It makes up those of live media
// that have only copies, as after the remote was removed and added again.
func (l Listing) records(st *catalog.State) map[string]catalog.RemoteCopy {
	records := map[string]catalog.RemoteCopy{}
	for _, h := range l.media {
		if _, ours := h.idIn(st.Cluster.ID.String()); ours && !h.Deleted {
			records[h.source] = catalog.RemoteCopy{Name: h.Name}
		}
	}
	for key, c := range st.RemoteCopies.All() {
		if key.Remote == l.remote {
			records[sourceName(st.Cluster.ID, key.Medium)] = c
		}
	}
	return records
}

// ExpiringWithoutRule returns the copies that would be deleted because a rule is paused or removed. Its media may
// return to wider rules, which have old copies of them.
func (l Listing) ExpiringWithoutRule(st *catalog.State, rule string) ([]Copy, error) {
	changed := &catalog.State{RemoteRules: maps.Clone(st.RemoteRules)}
	delete(changed.RemoteRules, rule)
	before := policiesOf(st, l.remote)
	after := maps.Clone(before)
	for source, c := range l.records(st) {
		if next, found := changed.RuleOf(l.remote, c.Name); found && c.Rule == rule {
			after[source] = policyOf(next)
		}
	}
	return l.expiredOnlyUnder(after, before)
}

// HasCopies reports whether the store has copies of one of this cluster's media.
func (s *Store) HasCopies(ctx context.Context, st *catalog.State, id atoll.MediumID) (bool, error) {
	list, err := s.Listing(ctx, sourceName(st.Cluster.ID, id))
	return len(list.media) > 0, err
}

// ExpiringWithSchedules returns the copies that would be deleted because media get remote schedules with these retentions.
func (l Listing) ExpiringWithSchedules(st *catalog.State, keep map[atoll.MediumID]string) ([]Copy, error) {
	before := policiesOf(st, l.remote)
	after := maps.Clone(before)
	for id, text := range keep {
		after[sourceName(st.Cluster.ID, id)] = policy{keep: text}
	}
	return l.expiredOnlyUnder(after, before)
}

// withRun returns the listing as it will be once a rule has copied its members, given by their sources.
func (l Listing) withRun(rule string, members map[string]bool, now time.Time) Listing {
	l.media = slices.Clone(l.media)
	size := len(filter(l.media, func(h history) bool { return members[h.source] }))
	next := Copy{Meta: Metadata{Scheduled: true, Rule: rule, Member: catalog.CopyGroup{Series: rule, ID: nextRun, Time: now, Size: size}}}
	for i, h := range l.media {
		if members[h.source] {
			next.ID, next.Medium, next.Time = nextRun, h.source, now
			next.Meta.Marks = h.copies[len(h.copies)-1].Meta.Marks // The run keeps the same marked versions.
			l.media[i].copies = append(slices.Clip(h.copies), next)
		}
	}
	return l
}

// expiredOnlyUnder returns the copies that expire under some policies, but not under others.
func (l Listing) expiredOnlyUnder(policies, others map[string]policy) ([]Copy, error) {
	old, err := l.expiredUnder(policies)
	if err != nil {
		return nil, err
	}
	anyway, err := l.expiredUnder(others)
	return without(old, anyway), err
}

func without(copies, others []Copy) []Copy {
	ids := map[string]bool{}
	for _, c := range others {
		ids[c.ID] = true
	}
	return filter(copies, func(c Copy) bool { return !ids[c.ID] })
}
