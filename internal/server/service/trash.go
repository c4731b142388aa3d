package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// trashNote returns the trash record for a medium that is removed now.
func (b *Backend) trashNote(source string, expires time.Time) catalog.Trash {
	now := b.cat.Clock().Now().UTC()
	if expires.IsZero() {
		expires = now.Add(b.opts.TrashKeep)
	}
	return catalog.Trash{Removed: now, Expires: expires, Source: source}
}

func (b *Backend) trashMessage(m catalog.Medium) *atollv1.TrashEntry {
	return &atollv1.TrashEntry{
		Id: m.ID.String(), Path: m.Name, Owner: m.Owner, SizeBytes: visibleSize(m), Removed: timestamppb.New(m.Trash.Removed),
		Expires: b.expiryOf(m), Created: timestamppb.New(m.Created), Number: number(m), Kind: string(m.Kind),
		Source: m.Trash.Source, Bytes: m.Trash.Bytes, Protected: m.Trash.Protected, LockedUntil: lockedUntil(m.Lock, b.cat.Clock().Read()),
	}
}

// expiryOf returns nil for a medium that does not expire.
func (b *Backend) expiryOf(m catalog.Medium) *timestamppb.Timestamp {
	if m.Trash.Protected {
		return nil
	}
	if end := m.Lock.End(b.cat.Clock().Read()); end.After(m.Trash.Expires) {
		return timestamppb.New(end)
	}
	return timestamppb.New(m.Trash.Expires)
}

// noteProtection records whether a medium that goes to the trash has a protected version.
func (b *Backend) noteProtection(ctx context.Context, rec catalog.Medium, note *catalog.Trash) error {
	err := b.volumes.RefuseProtected(ctx, rec)
	note.Protected = errors.Is(err, mediaset.ErrProtected)
	if note.Protected || errors.Is(err, mediaset.ErrProtectionUnknown) { // A purge checks again.
		return nil
	}
	return err
}

// refusePurge returns what a purge of a medium would run into.
func (b *Backend) refusePurge(ctx context.Context, rec catalog.Medium) error {
	if err := b.cat.RefuseLocked(rec); err != nil && !b.mayUnlock(ctx, rec) {
		return api.WithHint(err, "it can go to the trash, where it stays until then")
	}
	return b.volumes.RefuseProtected(ctx, rec)
}

// unused closes a volume if it is open here, or returns ErrBusy if it is in use. It waits briefly,
// because a client that has just disconnected may still be counted.
func (b *Backend) unused(ctx context.Context, rec catalog.Medium) error {
	busy := func(what string) error {
		return api.WithHint(fmt.Errorf("%s %s: %w", naming.Called(rec), what, atoll.ErrBusy), "disconnect its clients first")
	}
	if err := export.RequireDetached(rec); err != nil {
		return err
	}
	for try := 0; ; try++ {
		n := b.opts.Exports.CountClients(ctx, rec.Name)
		if n == 0 && b.volumes.CloseID(ctx, rec.ID) {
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

// discard moves a volume that this server may deal with to the trash. If it is to be purged next, a
// protected or locked version keeps it out of there.
func (b *Backend) discard(ctx context.Context, rec catalog.Medium, note catalog.Trash, toPurge bool) (catalog.Medium, error) {
	if err := b.refuseInMirror(rec); err != nil {
		return rec, err
	}
	note.Bytes = b.describe(rec).GetLogBytes()
	if err := b.recallObjectLock(ctx, rec); err != nil {
		return rec, err
	}
	defer b.volumes.DelayOpening(rec.ID)()
	for range maxTries {
		if err := b.unused(ctx, rec); err != nil {
			return rec, err
		}
		now, err := b.cat.Medium(ctx, rec.ID)
		if err == nil && (now.State != catalog.MediumLive || now.Name != rec.Name) {
			err = fmt.Errorf("volume %q: %w", rec.Name, atoll.ErrNotExist)
		}
		if err == nil && toPurge {
			err = b.refusePurge(ctx, now)
		} else if err == nil {
			err = b.noteProtection(ctx, now, &note)
		}
		if err != nil {
			return rec, err
		}
		out, err := b.cat.TrashMedium(ctx, now, note)
		if err == nil {
			b.log.Info("medium moved to the trash", "medium", out.ID, "name", out.Name, "expires", out.Trash.Expires, "source", out.Trash.Source)
		}
		if !errors.Is(err, atoll.ErrConflict) {
			return out, err
		}
	}
	return rec, fmt.Errorf("move volume %q to the trash: %w", rec.Name, atoll.ErrConflict)
}

// moveToTrashHere is MoveToTrash at the primary.
func (b *Backend) moveToTrashHere(ctx context.Context, rec catalog.Medium, r *atollv1.MoveToTrashRequest) (*atollv1.TrashEntry, error) {
	var expires time.Time
	if r.Expires != nil {
		expires = r.Expires.AsTime()
	}
	rec, err := b.discard(ctx, rec, b.trashNote(cmp.Or(r.Source, "user"), expires), false)
	if err != nil {
		return nil, err
	}
	return b.trashMessage(rec), nil
}

// requireID returns ErrConflict if a request has named a medium's ID, and the name has led to another.
func requireID(rec catalog.Medium, id string) error {
	if id != "" && id != rec.ID.String() {
		return fmt.Errorf("%s has the id %v, not %.32q: %w", naming.Called(rec), rec.ID, id, atoll.ErrConflict)
	}
	return nil
}

// deleteVolumeHere is DeleteVolume at the primary. The medium goes to the trash, unless TrashKeep is 0
// and it has no lock, or the caller asks for immediate deletion.
func (b *Backend) deleteVolumeHere(ctx context.Context, rec catalog.Medium, r *atollv1.DeleteVolumeRequest) (*atollv1.DeleteVolumeResponse, error) {
	if err := requireID(rec, r.Id); err != nil {
		return nil, err
	}
	out := &atollv1.DeleteVolumeResponse{Bytes: b.describe(rec).GetLogBytes()}
	purge := r.Now || b.opts.TrashKeep == 0 && b.cat.RefuseLocked(rec) == nil
	if r.DryRun {
		if err := cmp.Or(b.refuseInMirror(rec), export.RequireDetached(rec)); err != nil {
			return nil, err
		}
		if n := b.opts.Exports.CountClients(ctx, rec.Name); n > 0 {
			return nil, api.WithHint(fmt.Errorf("%s has %d NBD connections: %w", naming.Called(rec), n, atoll.ErrBusy), "disconnect its clients first")
		}
		o, err := b.volumes.Visit(ctx, rec) // Only an open medium reports its size.
		if err == nil {
			out.Bytes = b.describe(rec).GetLogBytes()
			o.Release()
		}
		if purge {
			return out, b.refusePurge(ctx, rec)
		}
		return out, nil
	}
	if r.Now && rec.HasObjectLock() { // Object Lock refuses the trash too, so it has to go first.
		if err := b.unlockLost(ctx, rec); err != nil {
			return nil, err
		}
	}
	rec, err := b.discard(ctx, rec, b.trashNote("user", time.Time{}), purge)
	if err == nil && r.Now {
		err = b.unlockLost(ctx, rec)
	}
	if err != nil {
		return nil, err
	}
	if purge {
		_, err := b.cat.PurgeMedium(ctx, rec.ID)
		return out, err
	}
	out.TrashId, out.Expires = rec.ID.String(), b.expiryOf(rec)
	return out, nil
}

// ListTrash implements api.Trash.
func (b *Backend) ListTrash(ctx context.Context, r *atollv1.ListTrashRequest) (*atollv1.ListTrashResponse, error) {
	limit := int(r.Limit)
	if limit <= 0 || limit > 1000 {
		limit = 1000
	}
	var after atoll.MediumID
	if r.After != "" {
		id, err := atoll.ParseMediumID(r.After)
		if err != nil {
			return nil, err
		}
		after = id
	}
	media, err := b.cat.Trashed(ctx, after, limit)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListTrashResponse{}
	for _, m := range media {
		out.Entries = append(out.Entries, b.trashMessage(m))
	}
	if len(media) == limit {
		out.Next = media[limit-1].ID.String()
	}
	return out, nil
}

// trashed finds one medium in the trash: by id, or the one that was removed last
// from a path, of an owner if that is not empty.
func (b *Backend) trashed(ctx context.Context, id, path, owner string) (catalog.Medium, error) {
	if id != "" {
		mid, err := atoll.ParseMediumID(id)
		if err != nil {
			return catalog.Medium{}, err
		}
		m, err := b.cat.Medium(ctx, mid)
		if err == nil && m.State != catalog.MediumTrashed {
			err = fmt.Errorf("medium %v is not in the trash: %w", mid, atoll.ErrNotExist)
		}
		return m, err
	}
	all, err := b.cat.Trashed(ctx, 0, 0)
	if err != nil {
		return catalog.Medium{}, err
	}
	all = slices.DeleteFunc(all, func(m catalog.Medium) bool { return m.Name != path || owner != "" && m.Owner != owner })
	if len(all) == 0 {
		return catalog.Medium{}, api.WithHint(fmt.Errorf("the trash has nothing named %q: %w", path, atoll.ErrNotExist), `"atoll trash ls" lists the trash`)
	}
	return slices.MaxFunc(all, func(a, b catalog.Medium) int { return a.Trash.Removed.Compare(b.Trash.Removed) }), nil
}

// stopCheck ends a check of a medium in the trash that is under way here.
func (b *Backend) stopCheck(ctx context.Context, m catalog.Medium) error {
	limit := time.NewTimer(mediaset.CloseTimeout)
	defer limit.Stop()
	for !b.volumes.CloseID(ctx, m.ID) {
		select {
		case <-time.After(20 * time.Millisecond):
			continue
		case <-limit.C:
		case <-ctx.Done():
		}
		return fmt.Errorf("volume %q in the trash is being checked: %w", m.Name, atoll.ErrBusy)
	}
	return nil
}

// findToRestore finds a medium in the trash, and puts its id into the request: another may be removed
// from the same path meanwhile.
func (b *Backend) findToRestore(ctx context.Context, path string, r *atollv1.RestoreTrashRequest) (catalog.Medium, error) {
	m, err := b.trashed(ctx, r.Id, path, "")
	if err == nil {
		r.Id = m.ID.String()
	}
	return m, err
}

// restoreTrashHere is RestoreTrash at the primary.
func (b *Backend) restoreTrashHere(ctx context.Context, old catalog.Medium, r *atollv1.RestoreTrashRequest) (*atollv1.Entry, error) {
	resume := sync.OnceFunc(b.volumes.DelayOpening(old.ID))
	defer resume()
	if err := b.stopCheck(ctx, old); err != nil {
		return nil, err
	}
	to := cmp.Or(r.NewPath, old.Name)
	if _, err := b.prepareName(ctx, old, to); err != nil {
		return nil, err
	}
	m, err := b.cat.RestoreMedium(ctx, old.ID, to, !r.NoParents)
	if errors.Is(err, atoll.ErrExist) {
		err = api.WithHint(fmt.Errorf("restore %q to %q: that name is taken: %w", old.Name, to, atoll.ErrExist), "restore it under another name")
	}
	if err != nil {
		return nil, naming.Named(err, old)
	}
	b.log.Info("medium restored from the trash", "medium", m.ID, "name", m.Name)
	resume()
	b.noteRecord(ctx, m)
	return b.describeEntry(ctx, catalog.Entry{Path: m.Name, Medium: &m})
}

// PurgeTrash implements api.Trash.
func (b *Backend) PurgeTrash(ctx context.Context, r *atollv1.PurgeTrashRequest) (*atollv1.PurgeTrashResponse, error) {
	if r.Id == "" && r.ExpiredBefore == nil && !r.All {
		return nil, fmt.Errorf("purge: want an ID, a time or all: %w", atoll.ErrInvalid)
	}
	var list []catalog.Medium
	if r.Id != "" {
		m, err := b.trashed(ctx, r.Id, "", "")
		if err != nil {
			return nil, err
		}
		list = []catalog.Medium{m}
	} else {
		all, err := b.cat.Trashed(ctx, 0, 0)
		if err != nil {
			return nil, err
		}
		list = slices.DeleteFunc(all, func(m catalog.Medium) bool { return !r.All && m.Trash.Expires.After(r.ExpiredBefore.AsTime()) })
	}
	out := &atollv1.PurgeTrashResponse{}
	var unknown error
	progress.From(ctx).Step("deleting", progress.Media, int64(len(list)))
	for _, m := range list {
		progress.From(ctx).Add(progress.Media, 1)
		err := b.stopCheck(ctx, m)
		if err == nil && r.Id != "" {
			err = b.unlockLost(ctx, m)
		}
		if err != nil {
			return nil, err
		}
		gone, err := b.volumes.Purge(ctx, m.ID)
		if (errors.Is(err, mediaset.ErrProtected) || errors.Is(err, catalog.ErrLocked)) && r.Id == "" {
			out.Protected++
			continue
		}
		if errors.Is(err, mediaset.ErrProtectionUnknown) {
			unknown = err
			continue
		}
		if errors.Is(err, atoll.ErrNotExist) {
			continue // Somebody else was faster.
		}
		if err != nil {
			return nil, err
		}
		b.note(ctx, callEvent(m.Name, m.Kind, "delete %s from the trash permanently", naming.KindName(m.Kind)))
		out.Removed++
		out.Bytes += gone.Trash.Bytes
		b.log.Info("medium purged from the trash", "medium", m.ID, "name", gone.Name)
	}
	return out, unknown
}
