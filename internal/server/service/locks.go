package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage"
)

// This file checks requests for locks and reports locks. Package manage sets them, and lockguard.go has the rest.

// lockFor refuses a lock that only an administrator may set.
func (r rights) lockFor(length time.Duration) error {
	if r.gate.cat.State().Overrides.MaxLock > 0 || length <= api.MaxUserLock+clock.MaxSkew {
		return nil
	}
	return api.WithHint(fmt.Errorf("only administrators may lock for more than a year: %w", atoll.ErrDenied),
		`an administrator can allow that with "atoll config set max-lock"`)
}

func (r rights) updateVersion(_ context.Context, q *atollv1.UpdateVersionRequest) error {
	return r.lockFor(q.LockUntil.AsTime().Sub(r.gate.cat.Clock().Now())) // A missing time is in 1970.
}

func (r rights) setSchedule(_ context.Context, q *atollv1.SetScheduleRequest) error {
	return r.lockFor(q.Lock.AsDuration())
}

// findToUpdateVersion checks a lock before the call is forwarded.
func (f *finder) findToUpdateVersion(ctx context.Context, name string, r *atollv1.UpdateVersionRequest) (catalog.Medium, error) {
	if r.LockUntil != nil {
		if r.LockUntil.CheckValid() != nil || r.Protected != nil && !*r.Protected {
			return catalog.Medium{}, fmt.Errorf("lock %q: want a valid time, and no end of its protection: %w", name, atoll.ErrInvalid)
		}
		if err := manage.CheckLockLength(f.cat, r.LockUntil.AsTime().Sub(f.cat.Clock().Now())); err != nil {
			return catalog.Medium{}, fmt.Errorf("lock %q: %w", name, err)
		}
	}
	return f.findVersion(ctx, name, r)
}

// countLocked adds the media in the trash to the live ones that hold locks, and fills in their figures.
func (svc *clusterService) countLocked(ctx context.Context, locked []catalog.Medium, out *atollv1.GetStatusResponse) (err error) {
	if out.Trashed > 0 {
		trashed, err := svc.cat.Trashed(ctx, 0, 0)
		if err != nil {
			return err
		}
		now := svc.cat.Clock().Read()
		locked = append(locked, slices.DeleteFunc(trashed, func(m catalog.Medium) bool { return !m.HoldsLocks(now) })...)
	}
	out.LockedMedia = int32(len(locked))
	out.LockedBytes, err = svc.cat.UsageOf(ctx, locked)
	return err
}

// lockedSpace returns a note for a cluster that is short of space while locks hold some, and otherwise nothing.
func lockedSpace(problems []catalog.Problem, status *atollv1.GetStatusResponse) []catalog.Problem {
	short := slices.ContainsFunc(problems, func(p catalog.Problem) bool {
		return p.Code == "space-low" || p.Code == "node-full" || p.Code == "class-full"
	})
	if !short || status.LockedMedia == 0 {
		return nil
	}
	return []catalog.Problem{{
		Code: "space-locked", Severity: catalog.SeverityNote,
		Text: fmt.Sprintf("locks hold up to %s, which cannot be deleted before they end", atoll.HumanSize(status.LockedBytes)),
		Fix:  `add a disk, or delete other data; "atoll du" shows what is locked and until when`,
	}}
}
