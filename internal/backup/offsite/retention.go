package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// retentionPart is how many copies a retention pass holds at a time. Each takes a few KiB.
const retentionPart = 5000

// retentionPass deletes expired copies and frees their space. It applies to the medium of its job, or
// to all media if the job has none or the medium has copies in groups.
type retentionPass struct {
	*Runner
	store *Store
	job   *job
	// mayRead allows the pass to read all data of the media that have unnoted damage. Otherwise it
	// leaves their series alone, since it might keep only a damaged group.
	mayRead bool
	// partSize replaces retentionPart unless it is 0.
	partSize int

	policies map[string]policy // The groups were counted under these.
	groups   groupSummary
	unknown  []history       // These media may have damage that the pass does not know.
	damaged  map[string]bool // damaged has the IDs of the copies in which the pass has found damage.

	before  *catalog.State   // before precedes the listing, which lacks the notes that were stored later.
	deleted []string         // deleted has the labels of the copies that the pass has deleted.
	thinned map[string]bool  // thinned has their sources.
	pruned  map[string]error // pruned has the outcome for each family.
	failure error
}

// run goes on after the failure of a medium, and returns the first.
func (p *retentionPass) run(ctx context.Context) error {
	p.before, p.thinned, p.pruned = p.cat.State(), map[string]bool{}, map[string]error{}
	p.groups, p.unknown, p.damaged = newGroupSummary(), nil, map[string]bool{}
	if err := p.thinAll(ctx); err != nil {
		p.fail(ctx, p.job.Medium, err)
	}
	p.deletions.add(p.job.Remote, p.deleted)
	return p.failure
}

// thinAll reads the store's parts twice: it counts the groups, and then deletes.
func (p *retentionPass) thinAll(ctx context.Context) error {
	parts, err := p.list(ctx)
	if err != nil {
		return err
	}
	p.policies = policiesOf(p.cat.State(), p.job.Remote)
	var list Listing
	for _, read := range parts {
		if list, err = read(ctx); err != nil {
			return err
		}
		p.unknown = append(p.unknown, filter(list.media, func(h history) bool { return !p.learnDamage(ctx, h) })...)
		p.markDamage(list)
		p.groups.add(list.readAt(p.cat.Clock().Read()), p.policies)
	}
	var thinned []history // Each has one expired copy.
	for _, read := range parts {
		if len(parts) > 1 {
			if list, err = read(ctx); err != nil {
				break
			}
			p.markDamage(list)
		}
		var old []history
		if old, err = p.expiredBySource(ctx, list); err != nil {
			break
		}
		for _, h := range old {
			thinned = append(thinned, history{source: h.source, copies: []Copy{h.copies[0]}})
		}
		if err = p.forEach(ctx, old, p.thin); err != nil {
			return err // The store cannot be reached.
		}
	}
	return cmp.Or(err, p.forEach(ctx, thinned, p.prune))
}

// forEach runs a step for the copies of each medium. It ends only if the store cannot be reached.
func (p *retentionPass) forEach(ctx context.Context, media []history, step func(context.Context, []Copy, catalog.RemoteCopy) error) error {
	for _, h := range media {
		id, state := p.recordOf(h)
		if err := step(ctx, h.copies, state); errors.Is(err, atoll.ErrUnreachable) || ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		} else if err != nil {
			p.fail(ctx, id, fmt.Errorf("%q: %w", state.Name, err))
		}
	}
	return ctx.Err()
}

// list returns functions that read the media of the pass, some at a time.
func (p *retentionPass) list(ctx context.Context) (parts []func(context.Context) (Listing, error), _ error) {
	if p.job.Medium != 0 {
		list, err := p.store.Listing(ctx, sourceName(p.cat.State().Cluster.ID, p.job.Medium))
		if err != nil || !slices.ContainsFunc(list.Copies(), func(c Copy) bool { return c.Meta.Member.ID != "" }) {
			return append(parts, func(context.Context) (Listing, error) { return list, nil }), err
		}
	}
	stored, err := p.store.ListInParts(ctx, cmp.Or(p.partSize, retentionPart))
	if err != nil {
		return nil, fmt.Errorf("list remote %q: %w", p.job.Remote, err)
	}
	for _, read := range stored {
		parts = append(parts, func(ctx context.Context) (Listing, error) {
			return p.store.listWith(ctx, func(ctx context.Context, _ string) ([]remote.Copy, error) { return read(ctx) }, "")
		})
	}
	return parts, nil
}

// recordOf returns zero values for a medium of another cluster.
func (p *retentionPass) recordOf(h history) (atoll.MediumID, catalog.RemoteCopy) {
	st := p.cat.State()
	if id, ours := h.idIn(st.Cluster.ID.String()); ours {
		return id, st.RemoteCopies.Get(catalog.RemoteCopyKey{Medium: id, Remote: p.job.Remote})
	}
	return 0, catalog.RemoteCopy{}
}

// expiredBySource returns the media with only those copies that neither retention, unnoted damage nor a restore keeps.
func (p *retentionPass) expiredBySource(ctx context.Context, list Listing) (media []history, _ error) {
	now := p.cat.Clock().Read()
	unchanged := policiesOf(p.cat.State(), p.job.Remote)
	maps.DeleteFunc(unchanged, func(source string, current policy) bool { return current != p.policies[source] })
	old, err := list.readAt(now).expiredAmong(p.groups, unchanged)
	if err != nil {
		return nil, err
	}
	aged, err := list.agedOut(ctx, p.cat, p.cat.State().RulesFor(p.job.Remote), now)
	if err != nil {
		return nil, err
	}
	old = append(old, without(aged, old)...)
	for _, h := range p.unknown {
		old = unaffectedBy(h, old)
	}
	st := p.cat.State()
	restores, err := unfinishedRestores(ctx, p.cat, st)
	needed, bySource := map[string]bool{p.job.CopyID: true}, map[string][]Copy{}
	for job := range restores {
		for _, id := range list.neededBy(st.RemoteJob(job)) {
			needed[id] = true
		}
	}
	for _, c := range filter(old, func(c Copy) bool { return !needed[c.ID] }) {
		bySource[c.Medium] = append(bySource[c.Medium], c)
	}
	for _, h := range list.media {
		if len(bySource[h.source]) > 0 {
			media = append(media, history{source: h.source, copies: bySource[h.source]})
		}
	}
	return media, err
}

// learnDamage finds the copies in h whose damage the store has no note of, and reports whether all are known.
func (p *retentionPass) learnDamage(ctx context.Context, h history) bool {
	id, state := p.recordOf(h)
	before := p.before.RemoteCopies.Get(catalog.RemoteCopyKey{Medium: id, Remote: p.job.Remote})
	if !state.Damage.Unnoted && !before.Damage.Unnoted {
		return true
	}
	if !p.mayRead {
		p.job.note("retention of %s and its groups waits for a verification", state.Name)
		return false
	}
	found, err := p.readAll(ctx, p.store, h.source)
	if err != nil {
		p.fail(ctx, id, fmt.Errorf("verify %q: %w", state.Name, err))
		return false
	}
	for _, c := range h.copies {
		p.damaged[c.ID] = found[c.ID].damaged
	}
	return true
}

// markDamage enters into a listing what learnDamage has found.
func (p *retentionPass) markDamage(list Listing) {
	for _, h := range list.media {
		for i, c := range h.copies {
			h.copies[i].Damaged = c.Damaged || p.damaged[c.ID]
		}
	}
}

// thin deletes the expired copies of one medium, unless they are in use.
func (p *retentionPass) thin(ctx context.Context, old []Copy, state catalog.RemoteCopy) (err error) {
	for _, c := range old {
		if p.before.DeletionPaused() || p.cat.State().DeletionPaused() { // Settings read during the pause do not count.
			break
		}
		var leased bool
		if leased, err = p.store.Leased(ctx, c.ID); err == nil && !leased && c.ID != state.Last.ID && !beingRead(p.cat.State(), c.ID) {
			p.thinned[c.Medium], err = true, p.forget(ctx, c)
		}
		if err != nil {
			break
		}
	}
	return err
}

// prune frees the space of a thinned medium, once for each family.
func (p *retentionPass) prune(ctx context.Context, old []Copy, state catalog.RemoteCopy) error {
	if len(old) == 0 || !p.thinned[old[0].Medium] {
		return nil
	}
	family := remote.FamilyKey(old[0].ID)
	failed, done := p.pruned[family]
	if !done {
		_, failed = p.store.Prune(ctx, remote.PruneOptions{Medium: old[0].Medium})
		if old[0].Origin != "" && errors.Is(failed, atoll.ErrBusy) {
			failed = nil // Relatives are being copied, and the next prune of any of them frees the space.
		}
		p.pruned[family] = failed
	}
	if state.Damage.Copies > 0 || errors.Is(failed, atoll.ErrCorrupt) {
		p.recordDamage(ctx, p.store, old[0].Medium)
	}
	return failed
}

// forget deletes a copy, and logs and counts that.
func (p *retentionPass) forget(ctx context.Context, c Copy) error {
	if err := p.store.Forget(ctx, c.ID); err != nil {
		return err
	}
	p.opts.Log.Info("expired copy deleted", "remote", p.job.Remote, "copy", c.Label(), "id", c.ID, "time", c.Time)
	p.deleted = append(p.deleted, c.Label())
	return nil
}

// fail shows an error in a medium's record, unless that already shows one.
func (p *retentionPass) fail(ctx context.Context, id atoll.MediumID, cause error) {
	failure := fmt.Errorf("old copies were not deleted: %w", cause)
	p.failure = cmp.Or(p.failure, failure)
	if id == 0 || ctx.Err() != nil {
		return
	}
	rec, err := p.cat.Medium(ctx, id)
	if err == nil {
		_, err = p.cat.UpdateRemoteCopy(ctx, rec, p.job.Remote, func(c *catalog.RemoteCopy) {
			if c.Error == "" {
				c.Error, c.Lasting = failure.Error(), true
			}
		})
	}
	if err != nil {
		p.opts.Log.Warn("old copies not deleted", "remote", p.job.Remote, "err", cause)
	}
}

// beingRead reports whether an active job of this cluster needs a copy. Unlike a lease, that can be
// known when the store is full.
func beingRead(st *catalog.State, id string) bool {
	for _, j := range st.RemoteJobs.All() {
		if j.CopyID == id && j.Active() {
			return true
		}
	}
	return false
}

// agedOut returns the copies that rules have made of this cluster's purged media, if the medium was removed longer
// ago than the rule's limit.
func (l Listing) agedOut(ctx context.Context, cat *catalog.Catalog, rules []catalog.RemoteRule, now clock.Reading) (aged []Copy, _ error) {
	limits := map[string]time.Duration{}
	for _, r := range rules {
		if !r.Paused {
			limits[r.Name] = r.KeepDeleted
		}
	}
	for _, h := range l.media {
		id, ours := h.idIn(cat.State().Cluster.ID.String())
		if !ours || !h.Deleted || h.damaged || h.Time.IsZero() {
			continue
		}
		old := filter(h.copies, func(c Copy) bool {
			limit := limits[c.Meta.Rule]
			automatic := c.Meta.Scheduled || c.Meta.ForMark
			return automatic && limit > 0 && now.Passed(h.Time, h.Time.Add(limit))
		})
		if len(old) == 0 {
			continue
		}
		rec, err := cat.Medium(ctx, id)
		switch {
		case errors.Is(err, atoll.ErrNotExist):
		case err != nil:
			return nil, err
		case rec.State == catalog.MediumLive || rec.State == catalog.MediumTrashed:
			continue
		}
		aged = append(aged, old...)
	}
	return aged, nil
}

// expired returns the scheduled copies of one medium, given the oldest first, that no rule keeps.
// Damaged copies are kept for their periods too, since most of their data can still be read, but
// they displace no intact one, and go only once a newer one is intact.
func expired(rules []settings.Rule, copies []Copy) []Copy {
	scheduled := filter(copies, func(c Copy) bool { return c.Meta.Scheduled })
	intact := filter(scheduled, func(c Copy) bool { return !c.Damaged })
	if len(rules) == 0 || len(intact) == 0 {
		return nil
	}
	kept := map[string]bool{}
	for _, c := range slices.Concat(keptByAny(rules, intact), keptByAny(rules, scheduled)) {
		kept[c.ID] = true
	}
	newest := slices.IndexFunc(copies, func(c Copy) bool { return c.ID == intact[len(intact)-1].ID })
	return filter(copies[:newest], func(c Copy) bool { return c.Meta.Scheduled && !kept[c.ID] })
}

// keptByAny returns the copies that some rule keeps. The periods are counted with and without the
// copies of extra runs, so that those replace none that was due.
func keptByAny(rules []settings.Rule, copies []Copy) (kept []Copy) {
	due := withoutExtraRuns(rules, copies)
	for _, r := range rules {
		kept = slices.Concat(kept, keptBy(r, copies), keptBy(r, due))
	}
	return kept
}

// withoutExtraRuns leaves out the copies that were made although no period had begun since the one before.
func withoutExtraRuns(rules []settings.Rule, copies []Copy) (due []Copy) {
	for i, c := range copies {
		if i == 0 || wasDue(rules, c, copies[i-1]) {
			due = append(due, c)
		}
	}
	return due
}

// wasDue reports whether a period has begun between two copies. Without a remote's rule, the medium's own schedule
// has made the version, so the periods count too of the parts that it had both times. If neither is known, the copy was due.
func wasDue(rules []settings.Rule, c, previous Copy) bool {
	beginsPeriod := func(r settings.Rule) bool { return !r.Period(c.Time).Equal(r.Period(previous.Time)) }
	if slices.ContainsFunc(rules, beginsPeriod) {
		return true
	}
	if c.Meta.Rule != "" {
		return false
	}
	own, _ := settings.ParseSchedule(c.Meta.Schedule) // A bad schedule has no parts.
	old, _ := settings.ParseSchedule(previous.Meta.Schedule)
	continued := filter(own, func(r settings.Rule) bool {
		return slices.ContainsFunc(old, func(o settings.Rule) bool { return o.Name == r.Name })
	})
	return len(own)+len(old) == 0 || slices.ContainsFunc(continued, beginsPeriod)
}

// keptBy returns the last copy of each period, for as many periods with a copy as a rule says, so
// an outage deletes nothing. If a clock returns to a period, the last copy of each return is kept
// and the period counts once, so that a misdated copy replaces none. The oldest copy stays while
// the rule has periods to spare.
func keptBy(r settings.Rule, copies []Copy) (kept []Copy) {
	periods := map[time.Time]bool{}
	for i, c := range slices.Backward(copies) {
		period := r.Period(c.Time)
		if !periods[period] && len(periods) >= r.Keep {
			break
		}
		if !c.misdated {
			periods[period] = true
		}
		endsPeriod := i == len(copies)-1 || !period.Equal(r.Period(copies[i+1].Time))
		oldestFits := i == 0 && len(periods) < r.Keep
		if endsPeriod || oldestFits {
			kept = append(kept, c)
		}
	}
	return kept
}
