package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// namespaceService serves NamespaceService.
type namespaceService struct {
	cat       *catalog.Catalog
	media     *mediaset.Set
	router    *route.Router
	records   *manage.Records
	remover   *manage.Remover
	describer *describer
	calls     route.Forwarder
	note      func(context.Context, catalog.Event)
	log       *slog.Logger
}

// dirID is how the API names a directory by its number.
func dirID(number uint64) string { return "dir:" + strconv.FormatUint(number, 10) }

// number is a medium's small number; those of old media are their ids.
func number(m catalog.Medium) uint64 {
	if m.Number == 0 {
		return uint64(m.ID)
	}
	return m.Number
}

// entryMessage describes an entry of the tree in the directory parent.
func entryMessage(g localState, e catalog.Entry, parent uint64) *atollv1.Entry {
	out := &atollv1.Entry{Path: e.Path, ParentId: dirID(parent)}
	if d := e.Dir; d != nil {
		out.Id, out.Kind, out.Owner, out.Number = dirID(d.Number), "dir", d.Owner, d.Number
		if !d.Created.IsZero() {
			out.Created = timestamppb.New(d.Created)
		}
		if e.Path == "" {
			out.ParentId = ""
		}
		return out
	}
	m := *e.Medium
	out.Id, out.Kind, out.Owner, out.SizeBytes, out.Number = m.ID.String(), string(m.Kind), m.Owner, visibleSize(m), number(m)
	out.Created, out.Properties = timestamppb.New(m.Created), settings.Properties(m)
	out.Public = settings.IsPublic(m)
	out.InUse = g.connections[m.Name] > 0
	out.Incomplete = settings.Incomplete.Of(m) != ""
	return out
}

// describeEntry is entryMessage with the directory looked up.
func (ds *describer) describeEntry(ctx context.Context, e catalog.Entry) (*atollv1.Entry, error) {
	var above uint64
	if p := catalog.ParentPath(e.Path); p != "" {
		d, err := ds.cat.Entry(ctx, p)
		if err != nil {
			return nil, err
		}
		if d.Dir != nil {
			above = d.Dir.Number
		}
	}
	return entryMessage(ds.localState(), e, above), nil
}

func (svc *namespaceService) MakeDirectory(ctx context.Context, r *atollv1.MakeDirectoryRequest) (*atollv1.Entry, error) {
	d, err := svc.cat.MakeDirectory(ctx, r.Path, r.Owner, r.Parents)
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, "create the parent directories too")
	}
	if err != nil {
		return nil, err
	}
	return svc.describer.describeEntry(ctx, catalog.Entry{Path: d.Path, Dir: &d})
}

func (svc *namespaceService) RemoveDirectory(ctx context.Context, r *atollv1.RemoveDirectoryRequest) (*atollv1.RemoveDirectoryResponse, error) {
	err := svc.withdrawIfEmpty(ctx, r.Path)
	if err == nil {
		err = svc.cat.RemoveDirectory(ctx, r.Path)
	}
	if errors.Is(err, atoll.ErrBusy) {
		err = api.WithHint(err, "remove or move its contents first")
	}
	return &atollv1.RemoveDirectoryResponse{}, err
}

func (svc *namespaceService) ListDirectory(ctx context.Context, r *atollv1.ListDirectoryRequest) (*atollv1.ListDirectoryResponse, error) {
	dir, err := svc.cat.Entry(ctx, r.Path)
	if err != nil {
		return nil, err
	}
	if dir.Dir == nil {
		return nil, fmt.Errorf("list directory %q: it is a %s: %w", r.Path, dir.Medium.Kind, atoll.ErrInvalid)
	}
	list, next, err := svc.cat.List(ctx, r.Path, r.After, int(r.Limit))
	if err != nil {
		return nil, err
	}
	out, g := &atollv1.ListDirectoryResponse{Next: next}, svc.describer.localState()
	for _, e := range list {
		out.Entries = append(out.Entries, entryMessage(g, e, dir.Dir.Number))
	}
	if r.Usage {
		return out, svc.describer.addEntryUsage(ctx, g, r, list, out.Entries)
	}
	return out, nil
}

func (svc *namespaceService) GetEntry(ctx context.Context, r *atollv1.GetEntryRequest) (*atollv1.Entry, error) {
	e, err := findEntry(ctx, svc.cat, r)
	if err != nil {
		return nil, err
	}
	out, err := svc.describer.describeEntry(ctx, e)
	if err != nil || e.Medium == nil || out.InUse {
		return out, err
	}
	if c, err := svc.router.ForwardTarget(ctx, e.Medium.ID); err == nil && c != nil {
		if far, err := c.Names.GetEntry(api.Forwarding(ctx), r); err == nil {
			out.InUse = far.InUse
		}
	}
	return out, nil
}

// findEntry finds what a request names by path or id.
func findEntry(ctx context.Context, cat *catalog.Catalog, r *atollv1.GetEntryRequest) (catalog.Entry, error) {
	if r.Id == "" {
		return cat.Entry(ctx, r.Path)
	}
	if text, ok := strings.CutPrefix(r.Id, "dir:"); ok {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return catalog.Entry{}, fmt.Errorf("directory id %q: %w", r.Id, atoll.ErrInvalid)
		}
		return cat.DirectoryByNumber(ctx, n)
	}
	id, err := atoll.ParseMediumID(r.Id)
	if err != nil {
		return catalog.Entry{}, err
	}
	m, err := cat.Medium(ctx, id)
	if err == nil && m.State != catalog.MediumLive {
		err = fmt.Errorf("medium %v is %s: %w", id, m.State, atoll.ErrNotExist)
	}
	return catalog.Entry{Path: m.Name, Medium: &m}, err
}

// Rename runs at the primary. The medium, and the one that it replaces, are in
// nobody's use.
func (svc *namespaceService) Rename(ctx context.Context, r *atollv1.RenameRequest) (*atollv1.Entry, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Entry, error) {
		resume := sync.OnceFunc(svc.media.DelayOpening(rec.ID))
		defer resume()
		if err := svc.remover.CloseUnused(ctx, rec); err != nil {
			return nil, err
		}
		o, resumeTarget := catalog.RenameOptions{NoParents: r.NoParents}, func() {}
		if r.Replace {
			if target, err := svc.cat.MediumByName(ctx, r.To); err == nil { // freeTarget reports errors.
				if err := svc.remover.RecallObjectLock(ctx, target); err != nil {
					return nil, err
				}
				resumeTarget = sync.OnceFunc(svc.media.DelayOpening(target.ID))
				defer resumeTarget()
			}
			if err := svc.freeTarget(ctx, r.To); err != nil {
				return nil, err
			}
			note := svc.remover.TrashNote("rename", time.Time{})
			if target, err := svc.cat.MediumByName(ctx, r.To); err == nil {
				if err := svc.remover.NoteProtection(ctx, target, &note); err != nil {
					return nil, err
				}
			}
			o.Replace = &note
		}
		moved, old, err := svc.renameCurrent(ctx, rec, r.To, o)
		if err != nil {
			return nil, naming.Named(naming.Taken("rename "+r.From+" to", r.To, err), rec)
		}
		if old != nil {
			svc.noteReplaced(ctx, *old)
			svc.log.Info("medium replaced, old one in the trash", "medium", old.ID, "name", old.Name, "expires", old.Trash.Expires)
		}
		resume()
		resumeTarget()
		svc.records.LogRename(ctx, moved)
		if settings.IsBucket(moved) { // Its keys work under the new name from then on.
			outlastS3Caches(ctx)
		}
		return svc.describer.describeEntry(ctx, catalog.Entry{Path: moved.Name, Medium: &moved})
	})
}

// renameCurrent renames a medium that still has the name in rec, whatever else has changed in its record.
func (svc *namespaceService) renameCurrent(ctx context.Context, rec catalog.Medium, to string, o catalog.RenameOptions) (catalog.Medium, *catalog.Medium, error) {
	for try := 1; ; try++ {
		now, err := svc.cat.Medium(ctx, rec.ID)
		if err == nil && (now.State != catalog.MediumLive || now.Name != rec.Name) {
			err = fmt.Errorf("%q was renamed or removed meanwhile: %w", rec.Name, atoll.ErrConflict)
		}
		if err == nil {
			err = export.RequireDetached(now)
		}
		if err == nil {
			now, err = svc.records.PrepareName(ctx, now, to)
		}
		if err != nil {
			return rec, nil, err
		}
		moved, old, err := svc.cat.RenameMedium(ctx, now, to, o)
		if !errors.Is(err, atoll.ErrConflict) || try == manage.MaxTries {
			return moved, old, err
		}
	}
}

// freeTarget sees to it that nobody has the medium open that a rename replaces.
// One of another server goes to the trash there.
func (svc *namespaceService) freeTarget(ctx context.Context, name string) error {
	rec, err := naming.Find(ctx, svc.cat, name)
	if errors.Is(err, atoll.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := manage.RefuseInMirror(svc.cat, rec); err != nil {
		return err
	}
	if c, err := svc.router.PrimaryOf(ctx, rec.ID); err != nil {
		return err
	} else if c != nil {
		_, err := c.Trash.MoveToTrash(api.Forwarding(ctx), &atollv1.MoveToTrashRequest{Name: name})
		if err == nil {
			svc.noteReplaced(ctx, rec)
		}
		return err
	}
	return svc.remover.CloseUnused(ctx, rec)
}

func (svc *namespaceService) ChangeOwner(ctx context.Context, r *atollv1.ChangeOwnerRequest) (*atollv1.Entry, error) {
	if err := catalog.CheckUserName(r.Owner); err != nil {
		return nil, err
	}
	e, err := svc.cat.Entry(ctx, r.Path)
	if err == nil && grantOn(e).Owner != r.Owner {
		err = withdrawGrants(ctx, svc.cat, grantOn(e).SameTarget)
	}
	if err != nil {
		return nil, err
	}
	if e.Dir != nil {
		d, err := svc.cat.SetDirectoryOwner(ctx, r.Path, r.Owner)
		if err != nil {
			return nil, err
		}
		return svc.describer.describeEntry(ctx, catalog.Entry{Path: r.Path, Dir: &d})
	}
	m, err := svc.records.Update(ctx, e.Medium.ID, func(m *catalog.Medium) error {
		m.Owner = r.Owner
		return nil
	})
	if err != nil {
		return nil, err
	}
	if settings.IsBucket(m) {
		defer outlastS3Caches(ctx)
	}
	return svc.describer.describeEntry(ctx, catalog.Entry{Path: m.Name, Medium: &m})
}

func (svc *namespaceService) SetProperties(ctx context.Context, r *atollv1.SetPropertiesRequest) (*atollv1.Entry, error) {
	rec, err := naming.Find(ctx, svc.cat, r.Path)
	if err != nil {
		return nil, err
	}
	m, err := svc.records.Update(ctx, rec.ID, func(m *catalog.Medium) error {
		if mediaset.Mirrored(*m) {
			return mediaset.RefuseReceiving(*m)
		}
		if r.Properties[settings.KeyspaceProperty] != "" {
			lookup := func(id atoll.MediumID) (catalog.Medium, error) { return svc.cat.Medium(ctx, id) }
			if err := settings.RepairKeyspace(m, lookup); err != nil {
				return err
			}
		}
		return settings.ChangeProperties(m, r.Properties)
	})
	if err != nil {
		return nil, err
	}
	return svc.describer.describeEntry(ctx, catalog.Entry{Path: m.Name, Medium: &m})
}
