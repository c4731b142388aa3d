package offsite

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// ruleOf returns the rule that copies a medium to a remote, or the zero rule. A medium that is
// still being restored has none.
func ruleOf(st *catalog.State, remote string, rec catalog.Medium) catalog.RemoteRule {
	if mediaset.Receiving(rec) && !mediaset.Mirrored(rec) {
		return catalog.RemoteRule{}
	}
	rule, _ := st.RuleOf(remote, rec.Name)
	return rule
}

// AssignRules enters each medium's present rule into the records of its copies, from which status,
// health and metrics show what is overdue.
func AssignRules(ctx context.Context, cat *catalog.Catalog) error {
	_, err := assignRules(ctx, cat)
	return err
}

// assignRules is AssignRules, and returns how many media it has read.
func assignRules(ctx context.Context, cat *catalog.Catalog) (read int64, _ error) {
	inUse := len(cat.State().RemoteRules) > 0
	for _, c := range cat.State().RemoteCopies.All() {
		inUse = inUse || c.Rule != "" && !c.Trashed
	}
	if !inUse {
		return 0, nil
	}
	var failure error
	err := cat.EachMedium(ctx, "", func(rec catalog.Medium) {
		read++
		st, now := cat.State(), cat.Clock().Now()
		for remote := range st.Remotes {
			rule, c := ruleOf(st, remote, rec), st.RemoteCopies.Get(catalog.RemoteCopyKey{Medium: rec.ID, Remote: remote})
			if !assign(&c, rule, now) {
				continue
			}
			_, err := cat.UpdateRemoteCopy(ctx, rec, remote, func(c *catalog.RemoteCopy) { assign(c, ruleOf(cat.State(), remote, rec), now) })
			if !errors.Is(err, atoll.ErrNotExist) {
				failure = cmp.Or(failure, err)
			}
			if err == nil {
				progress.From(ctx).Add(progress.Media, 1)
			}
		}
	})
	return read, cmp.Or(err, failure)
}

// assign gives a record to a rule, or to none, and reports whether that has changed it. A rule
// replaces the medium's own remote schedule.
func assign(c *catalog.RemoteCopy, rule catalog.RemoteRule, now time.Time) bool {
	if c.Rule == rule.Name && (rule.Name == "" || c.Keep == rule.Keep) {
		return false
	}
	periods, _ := settings.ParseSchedule(rule.Keep) // The schedule was checked when it was set.
	c.Rule, c.Keep, c.Interval, c.Since = rule.Name, rule.Keep, settings.Interval(periods), now.UTC()
	c.Scheduled, c.Wanted, c.Error = false, 0, ""
	return true
}
