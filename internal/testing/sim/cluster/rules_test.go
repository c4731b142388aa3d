package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
)

const ruleName = "all"

// rule copies all media to the remote, and keeps the copies of a few periods.
type rule struct {
	w      *world
	period time.Duration
	keep   int
	seen   []*atollv1.Copy // The store had these scheduled copies when it was last listed.
	spared spared
}

// addRule sets a rule, or sets it again, which runs it. The operator removes it after the episode's other repairs.
func addRule(w *world, _ *medium) error {
	if w.rule == nil {
		// A long fault would otherwise cost hundreds of copies.
		r := &rule{w: w, period: max(time.Minute, (w.plan.longestFault / 5).Truncate(time.Minute)), keep: 1 + w.rng.IntN(2)}
		ctx, cancel := context.WithCancel(w.ctx)
		var wg sync.WaitGroup
		wg.Go(func() {
			for retry.Sleep(ctx, r.period/4) == nil {
				_ = errorOf(r.list()) // Faults may keep the servers from answering.
			}
		})
		w.rule, w.undo = r, slices.Insert(w.undo, 0, func() {
			cancel()
			wg.Wait()
			r.finish()
		})
	}
	return w.rule.set()
}

func (r *rule) set() error {
	return errorOf(call(r.w, confirmed(r.w.api().Remotes.SetRemoteRule), r.request()))
}

func (r *rule) request() *atollv1.SetRemoteRuleRequest {
	return &atollv1.SetRemoteRuleRequest{Name: ruleName, Remote: remoteName, All: true, Keep: fmt.Sprintf("every=%v:%d", r.period, r.keep)}
}

// finish demands that the rule catches up once the faults have ended and that all copies are intact, and removes it.
func (r *rule) finish() {
	w := r.w
	w.within(w.plan.recovery, "set the rule", r.set)
	concurrently(w.media, (*medium).pause)
	r.awaitCopies(w.media)
	w.within(w.plan.recovery, "remove the rule", func() error {
		return unlessAbsent(call(w, w.api().Remotes.RemoveRemoteRule, &atollv1.RemoveRemoteRuleRequest{Name: ruleName}))
	})
	w.within(statusLag, "verify the remote", func() error {
		return w.awaitTasks(call(w, w.api().Remotes.VerifyRemote, &atollv1.VerifyRemoteRequest{Remote: remoteName, Read: true}))
	})
	w.rule = nil
}

// awaitCopies runs the rule, and demands that each of the media gets a copy of a later instant.
func (r *rule) awaitCopies(media []*medium) {
	w, began := r.w, time.Now()
	time.Sleep(maxDrift) // A slow clock must not date the new copies earlier.
	w.within(statusLag, "run the rule", func() error {
		return errorOf(call(w, w.api().Remotes.UpdateRemoteRule, &atollv1.UpdateRemoteRuleRequest{Name: ruleName, Run: true}))
	})
	w.within(w.plan.recovery+r.period, "the rule copies", func() error {
		time.Sleep(time.Second)
		copies, err := r.list()
		for _, m := range media {
			fresh := func(c *atollv1.Copy) bool { return c.Name == m.name && c.Scheduled && !c.Time.AsTime().Before(began) }
			if err == nil && !slices.ContainsFunc(copies, fresh) {
				err = fmt.Errorf("%s has no new copy", m.name)
			}
		}
		return err
	})
}

// list returns the remote's copies. It is a finding if one is gone that had to stay. A listing is not of one
// instant, and can miss both a copy and its successor, so that must show in three.
func (r *rule) list() ([]*atollv1.Copy, error) {
	w, seen, byCommand := r.w, r.seen, r.w.copiedByCommand
	for try := 1; ; try++ {
		list, err := ask(w, w.api().Remotes.ListCopies, &atollv1.ListCopiesRequest{Remote: remoteName})
		if err != nil {
			return nil, err
		}
		scheduled := filter(list.Copies, (*atollv1.Copy).GetScheduled)
		deleted := filter(seen, func(old *atollv1.Copy) bool {
			return !slices.ContainsFunc(scheduled, func(c *atollv1.Copy) bool { return c.Id == old.Id })
		})
		lost := filter(byCommand, func(name string) bool {
			return !slices.ContainsFunc(list.Copies, func(c *atollv1.Copy) bool { return c.Name+"@"+c.VersionName == name })
		})
		for _, c := range filter(deleted, func(c *atollv1.Copy) bool { return !r.expired(c, scheduled) }) {
			lost = append(lost, fmt.Sprint(c.Name, "@", c.Version))
		}
		if len(lost) == 0 {
			if len(deleted) > 0 {
				w.covered("retention")
			}
			r.seen = scheduled
			return list.Copies, nil
		}
		if try == 3 {
			w.failf("the remote has lost the copies %v, which a rule of %d periods must keep", lost, r.keep)
		}
	}
}

// expired reports whether retention may have deleted a copy: its medium has a later one in the same
// period, or in as many periods as the rule keeps.
func (r *rule) expired(old *atollv1.Copy, copies []*atollv1.Copy) bool {
	period := func(c *atollv1.Copy) int64 { return c.Time.Seconds / int64(r.period.Seconds()) }
	later := map[int64]bool{}
	for _, c := range copies {
		if c.Source == old.Source && c.Version >= old.Version {
			later[period(c)] = true
		}
	}
	return later[period(old)] || len(later) >= max(r.keep, r.spared.periods(old))
}
