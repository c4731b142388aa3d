package offsite

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/remote"
	"github.com/atollstore/atoll/internal/settings"
)

// applyRetention deletes a medium's expired copies and frees their space. The new copy is good
// even if that fails, so a failure is only shown.
func (r *Runner) applyRetention(ctx context.Context, store *Store, rec catalog.Medium, j *job) {
	spare := func(id string) bool { return id == j.CopyID || beingRead(r.cat.State(), id) }
	err := retain(ctx, store, sourceName(r.cat.State().Cluster.ID, rec.ID), policiesOf(r.cat.State(), j.Remote), spare)
	if err == nil || ctx.Err() != nil {
		return
	}
	text := fmt.Sprintf("old copies were not deleted: %v", err)
	j.note("%s", text)
	if _, err := r.cat.UpdateRemoteCopy(ctx, rec, j.Remote, func(c *catalog.RemoteCopy) { c.Error = text }); err != nil {
		r.opts.Log.Warn(text, "name", rec.Name, "remote", j.Remote)
	}
}

// beingRead reports whether a job of this cluster needs a copy. Unlike a lease, that can be known
// when the store is full.
func beingRead(st *catalog.State, id string) bool {
	for _, j := range st.RemoteJobs {
		if j.CopyID == id && j.Active() {
			return true
		}
	}
	return false
}

// retain applies the retention of one medium. If that has copies in groups, it applies that of all media.
func retain(ctx context.Context, store *Store, source string, policies map[string]policy, spare func(id string) bool) error {
	list, err := store.Listing(ctx, source)
	if err == nil && slices.ContainsFunc(list.Copies(), func(c Copy) bool { return c.Meta.Member.ID != "" }) {
		list, err = store.Listing(ctx, "")
	}
	if err != nil {
		return err
	}
	old, err := list.expiredUnder(policies)
	if err != nil {
		return err
	}
	var thinned []string
	for _, c := range old {
		leased, err := store.Leased(ctx, c.ID)
		if err != nil {
			return err
		}
		if leased || spare(c.ID) {
			continue
		}
		if err := store.Forget(ctx, c.ID); err != nil {
			return err
		}
		thinned = append(thinned, c.Medium)
	}
	for _, source := range slices.Compact(thinned) {
		if _, err := store.Prune(ctx, remote.PruneOptions{Medium: source}); err != nil {
			return err
		}
	}
	return nil
}

// expired returns the scheduled copies of one medium, given the oldest first, that no rule keeps.
// A damaged copy goes only once a newer one is intact.
func expired(rules []settings.Rule, copies []Copy) []Copy {
	intact := filter(copies, func(c Copy) bool { return c.Meta.Scheduled && !c.Damaged })
	if len(rules) == 0 || len(intact) == 0 {
		return nil
	}
	kept := map[string]bool{}
	for _, r := range rules {
		for _, c := range keptBy(r, intact) {
			kept[c.ID] = true
		}
	}
	newest := slices.IndexFunc(copies, func(c Copy) bool { return c.ID == intact[len(intact)-1].ID })
	return filter(copies[:newest], func(c Copy) bool { return c.Meta.Scheduled && !kept[c.ID] })
}

// keptBy returns the last copy of each period, for as many periods with a copy as a rule says, so
// an outage deletes nothing. If a clock returns to a period, the last copy of each visit is kept
// and the period counts once, so that a misdated copy replaces none.
func keptBy(r settings.Rule, copies []Copy) (kept []Copy) {
	periods := map[time.Time]bool{}
	for i, c := range slices.Backward(copies) {
		period := r.Period(c.Time)
		if periods[period] = true; len(periods) > r.Keep {
			break
		}
		if i == len(copies)-1 || !period.Equal(r.Period(copies[i+1].Time)) {
			kept = append(kept, c)
		}
	}
	return kept
}
