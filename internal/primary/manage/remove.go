package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Remover moves media to the trash or deletes them, unless they are in use, locked or protected.
type Remover struct {
	cat       *catalog.Catalog
	media     *mediaset.Set
	calls     route.Forwarder
	exports   *export.Service
	note      func(context.Context, catalog.Event)
	log       *slog.Logger
	trashKeep time.Duration
}

// TrashNote returns the trash record for a medium that is removed now.
func (rm *Remover) TrashNote(source string, expires time.Time) catalog.Trash {
	now := rm.cat.Clock().Now().UTC()
	if expires.IsZero() {
		expires = now.Add(rm.trashKeep)
	}
	return catalog.Trash{Removed: now, Expires: expires, Source: source}
}

// ExpiryOf returns nil for a medium that does not expire.
func (rm *Remover) ExpiryOf(m catalog.Medium) *timestamppb.Timestamp {
	if m.Trash.Protected {
		return nil
	}
	if end := m.Lock.End(rm.cat.Clock().Read()); end.After(m.Trash.Expires) {
		return timestamppb.New(end)
	}
	return timestamppb.New(m.Trash.Expires)
}

// NoteProtection records whether a medium that goes to the trash has a protected version.
func (rm *Remover) NoteProtection(ctx context.Context, rec catalog.Medium, note *catalog.Trash) error {
	err := rm.media.RefuseProtected(ctx, rec)
	note.Protected = errors.Is(err, mediaset.ErrProtected)
	if note.Protected || errors.Is(err, mediaset.ErrProtectionUnknown) { // A purge checks again.
		return nil
	}
	return err
}

// refusePurge returns what a purge of a medium would run into.
func (rm *Remover) refusePurge(ctx context.Context, rec catalog.Medium) error {
	if err := rm.cat.RefuseLocked(rec); err != nil && !rm.mayUnlock(ctx, rec) {
		return api.WithHint(err, "it can go to the trash, where it stays until then")
	}
	return rm.media.RefuseProtected(ctx, rec)
}

// CloseUnused closes a volume if it is open here, or returns ErrBusy if it is in use. It waits briefly,
// because a client that has just disconnected may still be counted.
func (rm *Remover) CloseUnused(ctx context.Context, rec catalog.Medium) error {
	busy := func(what string) error {
		return api.WithHint(fmt.Errorf("%s %s: %w", naming.Called(rec), what, atoll.ErrBusy), "disconnect its clients first")
	}
	if err := export.RequireDetached(rec); err != nil {
		return err
	}
	for try := 0; ; try++ {
		n := rm.exports.CountClients(ctx, rec.Name)
		if n == 0 && rm.media.CloseID(ctx, rec.ID) {
			return nil
		}
		switch {
		case settings.Staging.Of(rec) != "":
			return api.WithHint(fmt.Errorf("volume %q has an import in progress: %w", rec.Name, atoll.ErrBusy), "wait for the import or stop it; an inactive import is rolled back after a minute")
		case try >= 50 && n > 0:
			return busy(fmt.Sprintf("has %d NBD connections", n))
		case try >= 50:
			return busy("is in use")
		}
		if retry.Sleep(ctx, 20*time.Millisecond) != nil {
			return fmt.Errorf("wait for the clients of volume %q: %w", rec.Name, atoll.ErrTimeout)
		}
	}
}

// Discard moves a volume that this server may deal with to the trash. If it is to be purged next, a
// protected or locked version keeps it out of there.
func (rm *Remover) Discard(ctx context.Context, rec catalog.Medium, note catalog.Trash, toPurge bool) (catalog.Medium, error) {
	if err := RefuseInMirror(rm.cat, rec); err != nil {
		return rec, err
	}
	note.Bytes = rm.logBytes(rec)
	if err := rm.RecallObjectLock(ctx, rec); err != nil {
		return rec, err
	}
	defer rm.media.DelayOpening(rec.ID)()
	for range MaxTries {
		if err := rm.CloseUnused(ctx, rec); err != nil {
			return rec, err
		}
		now, err := rm.cat.Medium(ctx, rec.ID)
		if err == nil && (now.State != catalog.MediumLive || now.Name != rec.Name) {
			err = fmt.Errorf("volume %q: %w", rec.Name, atoll.ErrNotExist)
		}
		if err == nil && toPurge {
			err = rm.refusePurge(ctx, now)
		} else if err == nil {
			err = rm.NoteProtection(ctx, now, &note)
		}
		if err != nil {
			return rec, err
		}
		out, err := rm.cat.TrashMedium(ctx, now, note)
		if err == nil {
			rm.log.Info("medium moved to the trash", "medium", out.ID, "name", out.Name, "expires", out.Trash.Expires, "source", out.Trash.Source)
		}
		if !errors.Is(err, atoll.ErrConflict) {
			return out, err
		}
	}
	return rec, fmt.Errorf("move volume %q to the trash: %w", rec.Name, atoll.ErrConflict)
}

// requireID returns ErrConflict if a request has named a medium's ID, and the name has led to another.
func requireID(rec catalog.Medium, id string) error {
	if id != "" && id != rec.ID.String() {
		return fmt.Errorf("%s has the id %v, not %.32q: %w", naming.Called(rec), rec.ID, id, atoll.ErrConflict)
	}
	return nil
}

// DeleteVolume runs at the primary. The medium goes to the trash, unless TrashKeep is 0
// and it has no lock, or the caller asks for immediate deletion.
func (rm *Remover) DeleteVolume(ctx context.Context, r *atollv1.DeleteVolumeRequest) (*atollv1.DeleteVolumeResponse, error) {
	return route.AtPrimary(ctx, rm.calls, r, func(rec catalog.Medium) (*atollv1.DeleteVolumeResponse, error) {
		if err := requireID(rec, r.Id); err != nil {
			return nil, err
		}
		out := &atollv1.DeleteVolumeResponse{Bytes: rm.logBytes(rec)}
		purge := r.Now || rm.trashKeep == 0 && rm.cat.RefuseLocked(rec) == nil
		if r.DryRun {
			if err := cmp.Or(RefuseInMirror(rm.cat, rec), export.RequireDetached(rec)); err != nil {
				return nil, err
			}
			if n := rm.exports.CountClients(ctx, rec.Name); n > 0 {
				return nil, api.WithHint(fmt.Errorf("%s has %d NBD connections: %w", naming.Called(rec), n, atoll.ErrBusy), "disconnect its clients first")
			}
			o, err := rm.media.AcquireTransient(ctx, rec) // Only an open medium reports its size.
			if err == nil {
				out.Bytes = rm.logBytes(rec)
				o.Release()
			}
			if purge {
				return out, rm.refusePurge(ctx, rec)
			}
			return out, nil
		}
		if r.Now && rec.HasObjectLock() { // Object Lock refuses the trash too, so it has to go first.
			if err := rm.UnlockLost(ctx, rec); err != nil {
				return nil, err
			}
		}
		rec, err := rm.Discard(ctx, rec, rm.TrashNote("user", time.Time{}), purge)
		if err == nil && r.Now {
			err = rm.UnlockLost(ctx, rec)
		}
		if err != nil {
			return nil, err
		}
		if purge {
			_, err := rm.cat.PurgeMedium(ctx, rec.ID)
			return out, err
		}
		out.TrashId, out.Expires = rec.ID.String(), rm.ExpiryOf(rec)
		return out, nil
	})
}

// FindTrashed finds one medium in the trash: by id, or the one that was removed last
// from a path, of an owner if that is not empty.
func FindTrashed(ctx context.Context, cat *catalog.Catalog, id, path, owner string) (catalog.Medium, error) {
	if id != "" {
		mid, err := atoll.ParseMediumID(id)
		if err != nil {
			return catalog.Medium{}, err
		}
		m, err := cat.Medium(ctx, mid)
		if err == nil && m.State != catalog.MediumTrashed {
			err = fmt.Errorf("medium %v is not in the trash: %w", mid, atoll.ErrNotExist)
		}
		return m, err
	}
	all, err := cat.Trashed(ctx, 0, 0)
	if err != nil {
		return catalog.Medium{}, err
	}
	all = slices.DeleteFunc(all, func(m catalog.Medium) bool { return m.Name != path || owner != "" && m.Owner != owner })
	if len(all) == 0 {
		return catalog.Medium{}, api.WithHint(fmt.Errorf("the trash has nothing named %q: %w", path, atoll.ErrNotExist), `"atoll trash ls" lists the trash`)
	}
	return slices.MaxFunc(all, func(a, b catalog.Medium) int { return a.Trash.Removed.Compare(b.Trash.Removed) }), nil
}

// logBytes returns the size of a medium's log, or 0 unless it is open here.
func (rm *Remover) logBytes(rec catalog.Medium) int64 {
	if o := rm.media.Lookup(rec.ID); o != nil {
		return LogBytes(o.Medium().Stats(), o.Summary().Compression.Saved())
	}
	return 0
}

// LogBytes returns the size of an open medium's log. Neither Stored nor Log counts what open segments hold from
// before the mark, but all live data is in some segment, less what compression has saved.
func LogBytes(s medium.Stats, saved int64) int64 { return max(s.Stored+s.Log, s.Live-saved) }

// RefuseInMirror refuses to remove a medium that belongs to a mirror, in any role.
func RefuseInMirror(cat *catalog.Catalog, rec catalog.Medium) error {
	if m, ok := cat.State().MirrorOf(rec.ID); ok && m.Role != catalog.MirrorRemoving {
		return api.WithHint(fmt.Errorf("%s belongs to mirror %q: %w", naming.Called(rec), m.Name, atoll.ErrBusy),
			fmt.Sprintf("an administrator ends the mirror with %q", "atoll mirror rm "+m.Name))
	}
	return nil
}
