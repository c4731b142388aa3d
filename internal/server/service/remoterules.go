package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// These constants bound the names of unprotected media in the status and in the list of rules.
const (
	maxUnprotectedInStatus = 5
	maxUnprotectedListed   = 10000
)

// checkRule returns the rule that a request asks for, or why it cannot be set.
func (svc *remoteService) checkRule(ctx context.Context, q *atollv1.SetRemoteRuleRequest) (catalog.RemoteRule, error) {
	if q.All == (len(q.Paths) > 0) {
		return catalog.RemoteRule{}, fmt.Errorf("rule %.80q: want either paths or all: %w", q.Name, atoll.ErrInvalid)
	}
	keep, err := settings.NormalizeSchedule(q.Keep)
	if err == nil {
		_, err = settings.ParseScheduleAt(keep, q.At, q.TimeZone)
	}
	if err == nil {
		err = svc.checkWritable(ctx, q.Remote)
	}
	if err != nil {
		return catalog.RemoteRule{}, err
	}
	rule := catalog.RemoteRule{Name: q.Name, Remote: q.Remote, Paths: slices.Compact(slices.Sorted(slices.Values(q.Paths))), Keep: keep}
	rule.Exclude = slices.Compact(slices.Sorted(slices.Values(q.Exclude)))
	rule.At, rule.TimeZone, rule.KeepDeleted = q.At, q.TimeZone, q.KeepDeleted.AsDuration()
	rule.Lock = q.Lock.AsDuration()
	st := svc.cat.State()
	if err = st.CheckRule(rule); err == nil && rule.Lock != 0 {
		err = svc.checkRuleLock(ctx, rule)
	}
	if err != nil {
		return rule, fmt.Errorf("rule %.80q: %w", rule.Name, err)
	}
	return rule, cmp.Or(checkExclusions(rule), checkDistinct(st, rule))
}

// checkRuleLock refuses locks that the cap or the rule's store does not allow.
func (svc *remoteService) checkRuleLock(ctx context.Context, rule catalog.RemoteRule) error {
	if longest := svc.cat.State().LongestRuleLock(); rule.Lock > longest {
		return fmt.Errorf("the cluster's setting max-lock allows a lock of at most %s, since a rule locks for up to half as long again: %w",
			atoll.FormatDuration(longest), atoll.ErrInvalid)
	}
	store, err := openStore(ctx, svc.cat, rule.Remote, true)
	if err != nil {
		return err
	}
	defer store.Close()
	return store.CheckLocks(ctx)
}

// checkExclusions refuses an exclusion that has no effect, or that cancels a path.
func checkExclusions(rule catalog.RemoteRule) error {
	whole := catalog.RemoteRule{Paths: rule.Paths}
	for _, path := range rule.Exclude {
		if !whole.Covers(path) || slices.Contains(rule.Paths, path) {
			return fmt.Errorf("rule %.80q cannot exclude %q: want a full name inside one of its directories: %w", rule.Name, path, atoll.ErrInvalid)
		}
	}
	return nil
}

func errOtherRemote(rule catalog.RemoteRule) error {
	return api.WithHint(fmt.Errorf("it %w for remote %q", atoll.ErrExist, rule.Remote), "choose another name")
}

func (svc *remoteService) SetRemoteRule(ctx context.Context, q *atollv1.SetRemoteRuleRequest) (*atollv1.SetRemoteRuleResponse, error) {
	want, err := svc.checkRule(ctx, q)
	if err != nil {
		return nil, err
	}
	before := svc.cat.State()
	rule, err := svc.cat.AddRemoteRule(ctx, want)
	if errors.Is(err, atoll.ErrExist) {
		rule, err = svc.cat.UpdateRemoteRule(ctx, q.Name, func(r *catalog.RemoteRule) error {
			if r.Remote != want.Remote {
				return errOtherRemote(*r)
			}
			if r.Lock != want.Lock {
				r.State.Locks = catalog.NewRuleLocks(want.Lock, svc.cat.Clock().Now())
			}
			if !r.SameSettings(want) {
				r.Paths, r.Keep, r.RuleOptions, r.State.Last = want.Paths, want.Keep, want.RuleOptions, time.Time{}
			}
			return nil
		})
	}
	if err != nil {
		return nil, err
	}
	if err := offsite.AssignRules(ctx, svc.cat); err != nil {
		return nil, fmt.Errorf("rule %q is set, but not yet for all its media: %w", rule.Name, err)
	}
	return &atollv1.SetRemoteRuleResponse{Rule: ruleMessage(svc.cat.State(), rule), Notes: svc.ruleNotes(ctx, before, rule)}, nil
}

// checkDistinct refuses a rule that has a path of another for the same remote, since only one could copy it.
func checkDistinct(st *catalog.State, rule catalog.RemoteRule) error {
	for _, other := range st.RulesFor(rule.Remote) {
		shared := slices.ContainsFunc(other.Paths, func(path string) bool { return slices.Contains(rule.Paths, path) })
		if other.Name != rule.Name && (shared || len(other.Paths)+len(rule.Paths) == 0) {
			return api.WithHint(fmt.Errorf("rule %q for the same media and remote %w", other.Name, atoll.ErrExist), "change or remove that rule")
		}
	}
	return nil
}

// ruleNotes says what a user may not expect of a rule that was just set.
func (svc *remoteService) ruleNotes(ctx context.Context, before *catalog.State, rule catalog.RemoteRule) (notes []string) {
	switch locked := before.RemoteRules[rule.Name].Lock > 0; {
	case locked && rule.Lock == 0:
		notes = append(notes, "the rule no longer locks its copies; their present locks run out")
	case !locked && rule.Lock > 0:
		notes = append(notes, `expired copies keep their space until a lifecycle rule for noncurrent versions or "atoll remote prune --purge-after AGE" frees it`)
	}
	for _, path := range slices.Concat(rule.Paths, rule.Exclude) {
		if _, err := svc.cat.Entry(ctx, path); errors.Is(err, atoll.ErrNotExist) {
			notes = append(notes, fmt.Sprintf("nothing is called %q yet", path))
		}
	}
	for key, c := range svc.cat.State().RemoteCopies.All() {
		switch old := before.RemoteCopies.Get(key); {
		case key.Remote != rule.Remote || c.Trashed || rule.Paused || !rule.Covers(c.Name):
		case old.Scheduled:
			notes = append(notes, "the rule replaces its media's remote schedules; their copies stay")
		case c.Rule != rule.Name && c.Rule != "":
			notes = append(notes, fmt.Sprintf("rule %q keeps its media, which are copied at other instants", c.Rule))
		case old.Rule != rule.Name && old.Rule != "":
			notes = append(notes, fmt.Sprintf("the rule takes media from rule %q, whose copies of them stay", old.Rule))
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

func (svc *remoteService) findRule(ctx context.Context, name string) (catalog.RemoteRule, error) {
	rule, err := svc.cat.RemoteRule(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, `"atoll remote rule ls" lists the rules`)
	}
	return rule, err
}

func (svc *remoteService) UpdateRemoteRule(ctx context.Context, q *atollv1.UpdateRemoteRuleRequest) (*atollv1.RemoteRule, error) {
	rule, err := svc.findRule(ctx, q.Name)
	if err == nil && !q.GetPaused() {
		err = svc.checkWritable(ctx, rule.Remote)
	}
	if err != nil {
		return nil, err
	}
	rule, err = svc.cat.UpdateRemoteRule(ctx, q.Name, func(r *catalog.RemoteRule) error {
		if q.Paused != nil && *q.Paused != r.Paused {
			r.Paused, r.State.Since = *q.Paused, time.Now().UTC()
			if !r.Paused {
				r.State = catalog.RuleState{Since: r.State.Since, Locks: r.State.Locks}
			}
		}
		if q.Run && r.Paused {
			return api.WithHint(fmt.Errorf("it is paused: %w", atoll.ErrInvalid), fmt.Sprintf("run %q", "atoll remote rule resume "+r.Name))
		}
		if q.Run {
			r.State.Last = time.Time{}
		}
		return nil
	})
	if err == nil && rule.Paused {
		err = svc.cancelRuleJobs(ctx, rule.Name, catalog.JobLock)
	}
	if err == nil {
		err = offsite.AssignRules(ctx, svc.cat)
	}
	if err != nil {
		return nil, err
	}
	return ruleMessage(svc.cat.State(), rule), nil
}

func (svc *remoteService) RemoveRemoteRule(ctx context.Context, q *atollv1.RemoveRemoteRuleRequest) (*atollv1.RemoveRemoteRuleResponse, error) {
	if _, err := svc.findRule(ctx, q.Name); err != nil {
		return nil, err
	}
	if err := svc.cat.RemoveRemoteRule(ctx, q.Name); err != nil {
		return nil, err
	}
	return &atollv1.RemoveRemoteRuleResponse{}, errors.Join(svc.cancelRuleJobs(ctx, q.Name, ""), offsite.AssignRules(ctx, svc.cat))
}

func (svc *remoteService) cancelRuleJobs(ctx context.Context, rule string, except catalog.RemoteJobKind) error {
	for _, j := range svc.cat.State().RemoteJobs.All() {
		if j.Rule == rule && j.Active() && j.Kind != except {
			if _, err := offsite.Cancel(ctx, svc.cat, j.ID); err != nil && !errors.Is(err, atoll.ErrNotExist) {
				return err
			}
			progress.From(ctx).Add(progress.Media, 1)
		}
	}
	return nil
}

func (svc *remoteService) ListRemoteRules(ctx context.Context, _ *atollv1.ListRemoteRulesRequest) (*atollv1.ListRemoteRulesResponse, error) {
	st := svc.cat.State()
	out := &atollv1.ListRemoteRulesResponse{Unprotected: newUnprotected(st)}
	for _, rule := range st.RulesFor("") {
		out.Rules = append(out.Rules, ruleMessage(st, rule))
	}
	return out, svc.cat.EachMedium(ctx, "", func(rec catalog.Medium) { countUnprotected(out.Unprotected, st, rec, maxUnprotectedListed) })
}

// newUnprotected returns an empty list, or nil in a cluster without a remote.
func newUnprotected(st *catalog.State) *atollv1.UnprotectedMedia {
	if len(st.Remotes) == 0 {
		return nil
	}
	return &atollv1.UnprotectedMedia{}
}

func countUnprotected(out *atollv1.UnprotectedMedia, st *catalog.State, rec catalog.Medium, maxNames int) {
	if out == nil || st.Protects(rec) {
		return
	}
	out.Count++
	if len(out.Names) < maxNames {
		out.Names = append(out.Names, rec.Name)
	}
}

func ruleMessage(st *catalog.State, r catalog.RemoteRule) *atollv1.RemoteRule {
	periods, _ := settings.ParseSchedule(r.Keep) // The schedule was checked when it was set.
	out := &atollv1.RemoteRule{
		Name: r.Name, Remote: r.Remote, Paths: r.Paths, Keep: r.Keep, Paused: r.Paused, Interval: durationpb.New(settings.Interval(periods)), Error: r.State.Error,
		Exclude: r.Exclude, At: r.At, TimeZone: r.TimeZone,
	}
	if r.KeepDeleted > 0 {
		out.KeepDeleted = durationpb.New(r.KeepDeleted)
	}
	if r.Lock > 0 {
		out.Lock, out.LockError = durationpb.New(r.Lock), r.State.Locks.Error
	}
	if until := r.State.Locks.Until; !until.IsZero() {
		out.LockedUntil = timestamppb.New(until)
	}
	if !r.State.Last.IsZero() {
		out.Last = timestamppb.New(r.State.Last)
	}
	for _, c := range st.RemoteCopies.All() {
		if c.Rule == r.Name && !c.Trashed {
			out.Media++
		}
	}
	return out
}

// ruleEvent describes a call that has changed a rule. The text is empty for any other call.
func ruleEvent(request any) (rule, text string) {
	switch q := request.(type) {
	case *atollv1.SetRemoteRuleRequest:
		text = fmt.Sprintf("set rule for remote %s, keeping %s", q.Remote, q.Keep)
		if lock := q.Lock.AsDuration(); lock > 0 {
			text += ", locked for " + atoll.FormatDuration(lock)
		}
		return q.Name, text
	case *atollv1.UpdateRemoteRuleRequest:
		switch {
		case q.GetPaused():
			return q.Name, "pause rule"
		case q.Paused != nil:
			return q.Name, "resume rule"
		case q.Run:
			return q.Name, "run rule"
		}
	}
	return "", ""
}
