package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// This file sets locks and reports them. The catalog and the medium enforce them, and lockguard.go has the rest.

// lockedUntil returns nil unless a lock holds.
func lockedUntil(l catalog.Lock, now clock.Reading) *timestamppb.Timestamp {
	if !l.Holds(now) {
		return nil
	}
	return timestamppb.New(l.End(now))
}

// checkLockLength returns why no lock of this length can be set now.
func (b *Backend) checkLockLength(length time.Duration) error {
	st := b.cat.State()
	if length <= 0 {
		return fmt.Errorf("a lock must end in the future, and the cluster's time is %s: %w", b.cat.Clock().Now().UTC().Format(time.RFC3339), atoll.ErrInvalid)
	}
	return st.CheckLockLength(length)
}

// lockFor refuses a lock that only an administrator may set.
func (r rights) lockFor(length time.Duration) error {
	if r.b.cat.State().Overrides.MaxLock > 0 || length <= api.MaxUserLock+clock.MaxSkew {
		return nil
	}
	return api.WithHint(fmt.Errorf("only administrators may lock for more than a year: %w", atoll.ErrDenied),
		`an administrator can allow that with "atoll config set max-lock"`)
}

func (r rights) updateVersion(_ context.Context, q *atollv1.UpdateVersionRequest) error {
	return r.lockFor(q.LockUntil.AsTime().Sub(r.b.cat.Clock().Now())) // A missing time is in 1970.
}

func (r rights) setSchedule(_ context.Context, q *atollv1.SetScheduleRequest) error {
	return r.lockFor(q.Lock.AsDuration())
}

// findToUpdateVersion checks a lock before the call is forwarded.
func (b *Backend) findToUpdateVersion(ctx context.Context, name string, r *atollv1.UpdateVersionRequest) (catalog.Medium, error) {
	if r.LockUntil != nil {
		if r.LockUntil.CheckValid() != nil || r.Protected != nil && !*r.Protected {
			return catalog.Medium{}, fmt.Errorf("lock %q: want a valid time, and no end of its protection: %w", name, atoll.ErrInvalid)
		}
		if err := b.checkLockLength(r.LockUntil.AsTime().Sub(b.cat.Clock().Now())); err != nil {
			return catalog.Medium{}, fmt.Errorf("lock %q: %w", name, err)
		}
	}
	return b.findVersion(ctx, name, r)
}

// changeLock sets the lock that a request asks for. It refuses a request that would leave the version
// locked for longer than its caller means it to be.
func (b *Backend) changeLock(ctx context.Context, o *mediaset.Handle, v medium.Version, r *atollv1.UpdateVersionRequest) error {
	lock, now := v.Lock(), b.cat.Clock().Read()
	unprotects := r.Protected != nil && !*r.Protected
	shortens := r.LockUntil != nil && r.LockUntil.AsTime().Before(lock.Until)
	if lock.Holds(now) && (unprotects || shortens) {
		return lockRefusal(o, v, now)
	}
	if r.LockUntil == nil {
		return nil
	}
	return o.Medium().Lock(ctx, map[uint64]time.Time{v.Number: r.LockUntil.AsTime()})
}

func lockRefusal(o *mediaset.Handle, v medium.Version, now clock.Reading) error {
	what := fmt.Sprintf("version %d of volume %q", v.Number, o.Name())
	return api.WithHint(v.Lock().Refusal(what, now), "a lock can be extended, but nobody can shorten or lift it")
}

// countLocked adds the media in the trash to the live ones that hold locks, and fills in their figures.
func (b *Backend) countLocked(ctx context.Context, locked []catalog.Medium, out *atollv1.GetStatusResponse) (err error) {
	if out.Trashed > 0 {
		trashed, err := b.cat.Trashed(ctx, 0, 0)
		if err != nil {
			return err
		}
		now := b.cat.Clock().Read()
		locked = append(locked, slices.DeleteFunc(trashed, func(m catalog.Medium) bool { return !m.HoldsLocks(now) })...)
	}
	out.LockedMedia = int32(len(locked))
	out.LockedBytes, err = b.cat.UsageOf(ctx, locked)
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
