package service

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/maintenance"
)

// This file has the losses of the calls that change how long versions, copies and objects are kept.

// unlisted is the loss of a change that remains possible while its medium does not open, or its primary cannot be
// asked. An error of the request itself is returned as it is.
func unlisted(summary string, err error) (*api.Loss, error) {
	ofRequest := []error{atoll.ErrInvalid, atoll.ErrNotExist, atoll.ErrDenied, atoll.ErrReadOnly, atoll.ErrTooLarge, atoll.ErrUnsupported}
	if api.Hint(err) != api.HintOlderServer && slices.ContainsFunc(ofRequest, func(kind error) bool { return errors.Is(err, kind) }) {
		return nil, err
	}
	return &api.Loss{Summary: summary, Items: []string{cannotList(err)}}, nil
}

func cannotList(err error) string { return fmt.Sprintf("they cannot be listed: %v", err) }

func (svc *versionService) scheduleLoss(ctx context.Context, q *atollv1.SetScheduleRequest) (*api.Loss, error) {
	rules, err := settings.ParseSchedule(q.Schedule)
	if err != nil || len(rules) == 0 {
		return nil, nil // The call reports the error. Without a schedule all versions stay.
	}
	rec, err := naming.Find(ctx, svc.cat, q.Name)
	if err != nil {
		return nil, err
	}
	loss, err := svc.thinningLoss(ctx, rec, rules, q)
	return loss.And(scheduleLockLoss(rec, q)), err
}

// scheduleLockLoss is the loss of a schedule's locks. A request without a lock keeps the present one.
func scheduleLockLoss(rec catalog.Medium, q *atollv1.SetScheduleRequest) *api.Loss {
	switch before, lock := settings.Of(rec).ScheduleLock, q.Lock.AsDuration(); {
	case q.Lock == nil || lock < 0 || lock >= before:
		return nil
	case lock > 0:
		return &api.Loss{Summary: fmt.Sprintf("shorten the locks of new versions of %q from %s to %s", rec.Name, atoll.FormatDuration(before), atoll.FormatDuration(lock))}
	}
	return &api.Loss{Summary: fmt.Sprintf("stop locking new versions of %q", rec.Name)}
}

// thinningLoss has the versions that only the present schedule keeps.
func (svc *versionService) thinningLoss(ctx context.Context, rec catalog.Medium, rules []settings.Rule, q *atollv1.SetScheduleRequest) (*api.Loss, error) {
	s := settings.Of(rec)
	change := maintenance.ScheduleChange{After: rules, StopsSkipping: s.SkipUnchanged && q.SkipUnchanged != nil && !*q.SkipUnchanged}
	change.Before, _ = settings.ParseSchedule(s.Schedule) // It was checked when it was set.
	if change.KeepsAll() {
		return nil, nil
	}
	list, err := svc.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: rec.Name})
	if err != nil {
		return unlisted("delete the versions that the new schedule does not keep", err)
	}
	var items []string
	for _, v := range change.Dropped(list.Versions, svc.cat.Clock().Read()) {
		items = append(items, api.VersionItem(rec.Name, v.Number, v.Time.AsTime()))
	}
	return api.NewLoss("permanently delete "+api.Counted(len(items), "version", "versions"), items, len(items)), nil
}

func (svc *remoteService) remoteScheduleLoss(ctx context.Context, q *atollv1.SetRemoteScheduleRequest) (*api.Loss, error) {
	copies, err := svc.expiringWithSchedules(ctx, []*atollv1.SetRemoteScheduleRequest{q})
	return api.LossOfCopies(copiesMessage(copies)), err
}

func (svc *remoteService) ruleLoss(ctx context.Context, q *atollv1.SetRemoteRuleRequest) (*api.Loss, error) {
	copies, err := svc.expiringWithRule(ctx, q)
	return api.LossOfCopies(copiesMessage(copies)).And(lockLoss(svc.cat.State().RemoteRules[q.Name], q)), err
}

// lockLoss is the loss of a rule's locks if q replaces it. q is nil if the rule is removed.
func lockLoss(rule catalog.RemoteRule, q *atollv1.SetRemoteRuleRequest) *api.Loss {
	switch lock := q.GetLock().AsDuration(); {
	case lock >= rule.Lock:
		return nil
	case lock > 0:
		return &api.Loss{Summary: fmt.Sprintf("shorten the locks of rule %q from %s to %s", rule.Name, atoll.FormatDuration(rule.Lock), atoll.FormatDuration(lock))}
	}
	return &api.Loss{Summary: fmt.Sprintf("let the locks of rule %q run out", rule.Name)}
}

func (svc *remoteService) rulePauseLoss(ctx context.Context, q *atollv1.UpdateRemoteRuleRequest) (*api.Loss, error) {
	if !q.GetPaused() {
		return nil, nil
	}
	return svc.lossWithoutRule(ctx, q.Name)
}

func (svc *remoteService) ruleRemovalLoss(ctx context.Context, q *atollv1.RemoveRemoteRuleRequest) (*api.Loss, error) {
	loss, err := svc.lossWithoutRule(ctx, q.Name)
	return loss.And(lockLoss(svc.cat.State().RemoteRules[q.Name], nil)), err
}

// lossWithoutRule is for a rule whose media may return to wider rules, which then thin their own old copies of them.
func (svc *remoteService) lossWithoutRule(ctx context.Context, name string) (*api.Loss, error) {
	st := svc.cat.State()
	rule, exists := st.RemoteRules[name]
	if !exists || rule.Paused || len(st.RulesFor(rule.Remote)) < 2 {
		return nil, nil
	}
	list, err := listStore(ctx, svc.cat, rule.Remote)
	if err != nil { // A rule can be ended whatever is wrong with its store.
		return &api.Loss{Summary: "let other rules delete their old copies of this rule's media", Items: []string{cannotList(err)}}, nil
	}
	copies, err := list.ExpiringWithoutRule(st, name)
	return api.LossOfCopies(copiesMessage(copies)), err
}

func (svc *s3Service) bucketRulesLoss(ctx context.Context, q *atollv1.SetBucketRulesRequest) (*api.Loss, error) {
	if q.Part != "lifecycle" || q.Text == "" {
		return nil, nil
	}
	r, err := svc.ListExpiringObjects(ctx, &atollv1.ListExpiringObjectsRequest{Name: q.Name, Lifecycle: q.Text})
	if err != nil {
		return unlisted("delete the objects that the rules cover as they expire", err)
	}
	what := fmt.Sprintf("%s (%s) of bucket %q", api.Counted(int(r.Objects), "object", "objects"), atoll.FormatSize(r.Bytes), q.Name)
	if r.Partial {
		return &api.Loss{Summary: "delete at least " + what + " as they expire; there are too many to count", Items: r.Keys}, nil
	}
	return api.NewLoss("delete "+what+" as they expire", r.Keys, int(r.Objects)), nil
}

func (svc *s3Service) ListExpiringObjects(ctx context.Context, q *atollv1.ListExpiringObjectsRequest) (*atollv1.ListExpiringObjectsResponse, error) {
	return route.AtPrimary(ctx, svc.calls, q, func(rec catalog.Medium) (*atollv1.ListExpiringObjectsResponse, error) {
		return svc.buckets.ExpiringObjects(ctx, rec, q.Lifecycle)
	})
}
