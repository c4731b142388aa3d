package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// trashService serves TrashService.
type trashService struct {
	cat       *catalog.Catalog
	media     *mediaset.Set
	calls     route.Forwarder
	records   *manage.Records
	remover   *manage.Remover
	describer *describer
	note      func(context.Context, catalog.Event)
	log       *slog.Logger
}

func (svc *trashService) trashMessage(m catalog.Medium) *atollv1.TrashEntry {
	return &atollv1.TrashEntry{
		Id: m.ID.String(), Path: m.Name, Owner: m.Owner, SizeBytes: visibleSize(m), Removed: timestamppb.New(m.Trash.Removed),
		Expires: svc.remover.ExpiryOf(m), Created: timestamppb.New(m.Created), Number: number(m), Kind: string(m.Kind),
		Source: m.Trash.Source, Bytes: m.Trash.Bytes, Protected: m.Trash.Protected, LockedUntil: manage.LockedUntil(m.Lock, svc.cat.Clock().Read()),
	}
}

func (svc *trashService) MoveToTrash(ctx context.Context, r *atollv1.MoveToTrashRequest) (*atollv1.TrashEntry, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.TrashEntry, error) {
		var expires time.Time
		if r.Expires != nil {
			expires = r.Expires.AsTime()
		}
		rec, err := svc.remover.Discard(ctx, rec, svc.remover.TrashNote(cmp.Or(r.Source, "user"), expires), false)
		if err != nil {
			return nil, err
		}
		return svc.trashMessage(rec), nil
	})
}

func (svc *trashService) ListTrash(ctx context.Context, r *atollv1.ListTrashRequest) (*atollv1.ListTrashResponse, error) {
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
	media, err := svc.cat.Trashed(ctx, after, limit)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListTrashResponse{}
	for _, m := range media {
		out.Entries = append(out.Entries, svc.trashMessage(m))
	}
	if len(media) == limit {
		out.Next = media[limit-1].ID.String()
	}
	return out, nil
}

// stopCheck ends a check of a medium in the trash that is under way here.
func (svc *trashService) stopCheck(ctx context.Context, m catalog.Medium) error {
	limit := time.NewTimer(mediaset.CloseTimeout)
	defer limit.Stop()
	for !svc.media.CloseID(ctx, m.ID) {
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
func (f *finder) findToRestore(ctx context.Context, path string, r *atollv1.RestoreTrashRequest) (catalog.Medium, error) {
	m, err := manage.FindTrashed(ctx, f.cat, r.Id, path, "")
	if err == nil {
		r.Id = m.ID.String()
	}
	return m, err
}

func (svc *trashService) RestoreTrash(ctx context.Context, r *atollv1.RestoreTrashRequest) (*atollv1.Entry, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(old catalog.Medium) (*atollv1.Entry, error) {
		resume := sync.OnceFunc(svc.media.DelayOpening(old.ID))
		defer resume()
		if err := svc.stopCheck(ctx, old); err != nil {
			return nil, err
		}
		to := cmp.Or(r.NewPath, old.Name)
		if _, err := svc.records.PrepareName(ctx, old, to); err != nil {
			return nil, err
		}
		m, err := svc.cat.RestoreMedium(ctx, old.ID, to, !r.NoParents)
		if errors.Is(err, atoll.ErrExist) {
			err = api.WithHint(fmt.Errorf("restore %q to %q: that name is taken: %w", old.Name, to, atoll.ErrExist), "restore it under another name")
		}
		if err != nil {
			return nil, naming.Named(err, old)
		}
		svc.log.Info("medium restored from the trash", "medium", m.ID, "name", m.Name)
		resume()
		svc.records.LogClosed(ctx, m)
		return svc.describer.describeEntry(ctx, catalog.Entry{Path: m.Name, Medium: &m})
	})
}

func (svc *trashService) PurgeTrash(ctx context.Context, r *atollv1.PurgeTrashRequest) (*atollv1.PurgeTrashResponse, error) {
	if r.Id == "" && r.ExpiredBefore == nil && !r.All {
		return nil, fmt.Errorf("purge: want an ID, a time or all: %w", atoll.ErrInvalid)
	}
	var list []catalog.Medium
	if r.Id != "" {
		m, err := manage.FindTrashed(ctx, svc.cat, r.Id, "", "")
		if err != nil {
			return nil, err
		}
		list = []catalog.Medium{m}
	} else {
		all, err := svc.cat.Trashed(ctx, 0, 0)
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
		err := svc.stopCheck(ctx, m)
		if err == nil && r.Id != "" {
			err = svc.remover.UnlockLost(ctx, m)
		}
		if err != nil {
			return nil, err
		}
		gone, err := svc.media.Purge(ctx, m.ID)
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
		svc.note(ctx, catalog.CallEvent(m.Name, m.Kind, "delete %s from the trash permanently", naming.KindName(m.Kind)))
		out.Removed++
		out.Bytes += gone.Trash.Bytes
		svc.log.Info("medium purged from the trash", "medium", m.ID, "name", gone.Name)
	}
	return out, unknown
}
