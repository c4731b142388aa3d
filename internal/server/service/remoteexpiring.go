package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
)

func (svc *remoteService) ListExpiringCopies(ctx context.Context, q *atollv1.ListExpiringCopiesRequest) (*atollv1.ListCopiesResponse, error) {
	var copies []offsite.Copy
	var err error
	switch {
	case (q.Rule == nil) == (len(q.Schedules) == 0):
		err = fmt.Errorf("want either a rule or schedules: %w", atoll.ErrInvalid)
	case q.Rule != nil:
		copies, err = svc.expiringWithRule(ctx, q.Rule)
	default:
		copies, err = svc.expiringWithSchedules(ctx, q.Schedules)
	}
	if err != nil {
		return nil, err
	}
	return copiesMessage(copies), nil
}

func copiesMessage(copies []offsite.Copy) *atollv1.ListCopiesResponse {
	out := &atollv1.ListCopiesResponse{Omitted: int32(max(len(copies)-maxListedCopies, 0))}
	for _, c := range copies[:min(len(copies), maxListedCopies)] {
		out.Copies = append(out.Copies, copyMessage(c))
	}
	return out
}

func (svc *remoteService) expiringWithRule(ctx context.Context, q *atollv1.SetRemoteRuleRequest) ([]offsite.Copy, error) {
	rule, err := svc.checkRule(ctx, q)
	if err != nil {
		return nil, err
	}
	old, exists := svc.cat.State().RemoteRules[rule.Name]
	if exists && old.Remote != rule.Remote {
		return nil, fmt.Errorf("rule %q: %w", rule.Name, errOtherRemote(old))
	}
	if old.SameSettings(rule) {
		return nil, nil
	}
	list, err := listStore(ctx, svc.cat, rule.Remote)
	if err != nil {
		return nil, err
	}
	return list.ExpiringWithRule(ctx, svc.cat, rule, svc.cat.Clock().Now())
}

func (svc *remoteService) expiringWithSchedules(ctx context.Context, schedules []*atollv1.SetRemoteScheduleRequest) ([]offsite.Copy, error) {
	if len(schedules) > catalog.MaxRemoteCopies {
		return nil, fmt.Errorf("want at most %d schedules: %w", catalog.MaxRemoteCopies, atoll.ErrTooLarge)
	}
	st, remote, changed := svc.cat.State(), schedules[0].GetRemote(), map[atoll.MediumID]string{}
	for _, q := range schedules {
		if q.GetRemote() != remote {
			return nil, fmt.Errorf("want schedules for one remote: %w", atoll.ErrInvalid)
		}
		rec, err := naming.Find(ctx, svc.cat, q.GetName())
		if errors.Is(err, atoll.ErrNotExist) && len(schedules) > 1 { // Its own call fails, and the others need not.
			continue
		}
		if err != nil {
			return nil, err
		}
		before, recorded := st.RemoteCopies.Lookup(catalog.RemoteCopyKey{Medium: rec.ID, Remote: remote})
		keep, err := settings.NormalizeSchedule(cmp.Or(q.GetKeep(), before.Keep, settings.Of(rec).Schedule))
		if err != nil {
			return nil, err
		}
		if before.Rule != "" || q.GetOff() || keep == before.Keep {
			continue
		}
		if !recorded { // A remote that was removed and added again has copies without records.
			if recorded, err = svc.hasCopies(ctx, remote, rec.ID); err != nil {
				return nil, err
			}
		}
		if recorded {
			changed[rec.ID] = keep
		}
	}
	if len(changed) == 0 {
		return nil, nil
	}
	list, err := listStore(ctx, svc.cat, remote)
	if err != nil {
		return nil, err
	}
	return list.ExpiringWithSchedules(st, changed)
}

func (svc *remoteService) hasCopies(ctx context.Context, remote string, id atoll.MediumID) (bool, error) {
	store, err := openStore(ctx, svc.cat, remote, false)
	if err != nil {
		return false, err
	}
	defer store.Close()
	return store.HasCopies(ctx, svc.cat.State(), id)
}
