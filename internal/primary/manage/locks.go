package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// LockedUntil returns nil unless a lock holds.
func LockedUntil(l catalog.Lock, now clock.Reading) *timestamppb.Timestamp {
	if !l.Holds(now) {
		return nil
	}
	return timestamppb.New(l.End(now))
}

// CheckLockLength returns why no lock of this length can be set now.
func CheckLockLength(cat *catalog.Catalog, length time.Duration) error {
	st := cat.State()
	if length <= 0 {
		return fmt.Errorf("a lock must end in the future, and the cluster's time is %s: %w", cat.Clock().Now().UTC().Format(time.RFC3339), atoll.ErrInvalid)
	}
	return st.CheckLockLength(length)
}

// changeLock sets the lock that a request asks for. It refuses a request that would leave the version
// locked for longer than its caller means it to be.
func (vs *Versions) changeLock(ctx context.Context, o *mediaset.Handle, v medium.Version, r *atollv1.UpdateVersionRequest) error {
	lock, now := v.Lock(), vs.cat.Clock().Read()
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

// OnServerMachine reports whether a call came in through the Unix socket of this server or of one that forwarded it.
func OnServerMachine(ctx context.Context) bool { return api.OriginOf(ctx).Address == api.LocalAddress }

// RequireServerMachine returns ErrDenied for a call from elsewhere, and otherwise records an event.
func RequireServerMachine(ctx context.Context, note func(context.Context, catalog.Event), call, because string) error {
	if !OnServerMachine(ctx) {
		return api.WithHint(fmt.Errorf("%s, so this works only on a server's own machine: %w", because, atoll.ErrDenied),
			"run the command there through the server's Unix socket, as with sudo and without --server")
	}
	note(ctx, catalog.Event{Kind: "security", Text: fmt.Sprintf("%s allowed on a server's own machine, although %s", call, because)})
	return nil
}

// recallTimeout bounds the opening of a bucket that is to be removed.
const recallTimeout = 30 * time.Second

// RecallObjectLock opens a bucket before it is removed from restored metadata, which may be older than its Object Lock.
// Opening puts that back into the record. If the bucket does not open, only an operator can decide.
func (rm *Remover) RecallObjectLock(ctx context.Context, rec catalog.Medium) error {
	if rm.cat.State().Generation == 0 || !settings.HasVersionedPages(rec) || rec.HasObjectLock() || rm.media.IsPrimary(rec.ID) {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, recallTimeout)
	defer cancel()
	o, err := rm.media.AcquireTransient(limited, rec)
	switch {
	case err == nil:
		o.Release()
	case !errors.Is(err, mediaset.ErrMoved): // Otherwise another server has opened it.
		return RequireServerMachine(ctx, rm.note, "the removal of a bucket", fmt.Sprintf("%q does not open, and may have got Object Lock after the metadata's backup", rec.Name))
	}
	return nil
}

// mayUnlock reports whether an operator on a server's machine deletes a locked medium that has lost data, which
// would otherwise keep the cluster critical until its locks end.
func (rm *Remover) mayUnlock(ctx context.Context, rec catalog.Medium) bool {
	_, lost := rm.cat.State().Defects[catalog.DefectKey{Medium: rec.ID, Code: catalog.DefectLost}]
	return lost && OnServerMachine(ctx) && api.CallerOf(ctx).Root && (rm.cat.RefuseLocked(rec) != nil || rec.HasObjectLock())
}

// UnlockLost lifts the locks of a medium in the trash if mayUnlock allows it. That cannot be undone, so it comes
// directly before the purge, and first returns what else would refuse that.
func (rm *Remover) UnlockLost(ctx context.Context, rec catalog.Medium) error {
	if !rm.mayUnlock(ctx, rec) {
		return nil
	}
	if err := cmp.Or(rm.cat.State().Reconciled(), rm.media.RefuseProtected(ctx, rec)); err != nil {
		return err
	}
	unlocked, err := rm.cat.UnlockLost(ctx, rec.ID)
	if unlocked {
		rm.note(ctx, catalog.Event{Kind: "security", Level: "warn", Object: rec.Name, MediumKind: rec.Kind,
			Text: "locks lifted on a server's own machine, to delete a medium that has lost data"})
	}
	return err
}
