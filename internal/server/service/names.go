package service

import (
	"context"
	"errors"
	"fmt"
	"maps"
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
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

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
func (b *Backend) describeEntry(ctx context.Context, e catalog.Entry) (*atollv1.Entry, error) {
	var above uint64
	if p := catalog.ParentPath(e.Path); p != "" {
		d, err := b.cat.Entry(ctx, p)
		if err != nil {
			return nil, err
		}
		if d.Dir != nil {
			above = d.Dir.Number
		}
	}
	return entryMessage(b.localState(), e, above), nil
}

// MakeDirectory implements api.Names.
func (b *Backend) MakeDirectory(ctx context.Context, r *atollv1.MakeDirectoryRequest) (*atollv1.Entry, error) {
	d, err := b.cat.MakeDirectory(ctx, r.Path, r.Owner, r.Parents)
	if errors.Is(err, atoll.ErrNotExist) {
		err = api.WithHint(err, "create the parent directories too")
	}
	if err != nil {
		return nil, err
	}
	return b.describeEntry(ctx, catalog.Entry{Path: d.Path, Dir: &d})
}

// RemoveDirectory implements api.Names.
func (b *Backend) RemoveDirectory(ctx context.Context, r *atollv1.RemoveDirectoryRequest) (*atollv1.RemoveDirectoryResponse, error) {
	err := b.withdrawIfEmpty(ctx, r.Path)
	if err == nil {
		err = b.cat.RemoveDirectory(ctx, r.Path)
	}
	if errors.Is(err, atoll.ErrBusy) {
		err = api.WithHint(err, "remove or move its contents first")
	}
	return &atollv1.RemoveDirectoryResponse{}, err
}

// ListDirectory implements api.Names.
func (b *Backend) ListDirectory(ctx context.Context, r *atollv1.ListDirectoryRequest) (*atollv1.ListDirectoryResponse, error) {
	dir, err := b.cat.Entry(ctx, r.Path)
	if err != nil {
		return nil, err
	}
	if dir.Dir == nil {
		return nil, fmt.Errorf("list directory %q: it is a %s: %w", r.Path, dir.Medium.Kind, atoll.ErrInvalid)
	}
	list, next, err := b.cat.List(ctx, r.Path, r.After, int(r.Limit))
	if err != nil {
		return nil, err
	}
	out, g := &atollv1.ListDirectoryResponse{Next: next}, b.localState()
	for _, e := range list {
		out.Entries = append(out.Entries, entryMessage(g, e, dir.Dir.Number))
	}
	if r.Usage {
		return out, b.addEntryUsage(ctx, g, r, list, out.Entries)
	}
	return out, nil
}

// GetEntry implements api.Names.
func (b *Backend) GetEntry(ctx context.Context, r *atollv1.GetEntryRequest) (*atollv1.Entry, error) {
	e, err := b.findEntry(ctx, r)
	if err != nil {
		return nil, err
	}
	out, err := b.describeEntry(ctx, e)
	if err != nil || e.Medium == nil || out.InUse {
		return out, err
	}
	if c, err := b.router.Owner(ctx, e.Medium.ID); err == nil && c != nil {
		if far, err := c.Names.GetEntry(api.Forwarding(ctx), r); err == nil {
			out.InUse = far.InUse
		}
	}
	return out, nil
}

// findEntry finds what a request names by path or id.
func (b *Backend) findEntry(ctx context.Context, r *atollv1.GetEntryRequest) (catalog.Entry, error) {
	if r.Id == "" {
		return b.cat.Entry(ctx, r.Path)
	}
	if text, ok := strings.CutPrefix(r.Id, "dir:"); ok {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return catalog.Entry{}, fmt.Errorf("directory id %q: %w", r.Id, atoll.ErrInvalid)
		}
		return b.cat.DirectoryByNumber(ctx, n)
	}
	id, err := atoll.ParseMediumID(r.Id)
	if err != nil {
		return catalog.Entry{}, err
	}
	m, err := b.cat.Medium(ctx, id)
	if err == nil && m.State != catalog.MediumLive {
		err = fmt.Errorf("medium %v is %s: %w", id, m.State, atoll.ErrNotExist)
	}
	return catalog.Entry{Path: m.Name, Medium: &m}, err
}

// renameHere is Rename at the primary. The medium, and the one that it replaces, are in
// nobody's use.
func (b *Backend) renameHere(ctx context.Context, rec catalog.Medium, r *atollv1.RenameRequest) (*atollv1.Entry, error) {
	resume := sync.OnceFunc(b.volumes.DelayOpening(rec.ID))
	defer resume()
	if err := b.unused(ctx, rec); err != nil {
		return nil, err
	}
	o, resumeTarget := catalog.RenameOptions{NoParents: r.NoParents}, func() {}
	if r.Replace {
		if target, err := b.cat.MediumByName(ctx, r.To); err == nil { // freeTarget reports errors.
			if err := b.recallObjectLock(ctx, target); err != nil {
				return nil, err
			}
			resumeTarget = sync.OnceFunc(b.volumes.DelayOpening(target.ID))
			defer resumeTarget()
		}
		if err := b.freeTarget(ctx, r.To); err != nil {
			return nil, err
		}
		note := b.trashNote("rename", time.Time{})
		if target, err := b.cat.MediumByName(ctx, r.To); err == nil {
			if err := b.noteProtection(ctx, target, &note); err != nil {
				return nil, err
			}
		}
		o.Replace = &note
	}
	moved, old, err := b.renameCurrent(ctx, rec, r.To, o)
	if err != nil {
		return nil, naming.Named(naming.Taken("rename "+r.From+" to", r.To, err), rec)
	}
	if old != nil {
		b.noteReplaced(ctx, *old)
		b.log.Info("medium replaced, old one in the trash", "medium", old.ID, "name", old.Name, "expires", old.Trash.Expires)
	}
	resume()
	resumeTarget()
	b.logRename(ctx, moved)
	if settings.IsBucket(moved) { // Its keys work under the new name from then on.
		outlastS3Caches(ctx)
	}
	return b.describeEntry(ctx, catalog.Entry{Path: moved.Name, Medium: &moved})
}

// renameCurrent renames a medium that still has the name in rec, whatever else has changed in its record.
func (b *Backend) renameCurrent(ctx context.Context, rec catalog.Medium, to string, o catalog.RenameOptions) (catalog.Medium, *catalog.Medium, error) {
	for try := 1; ; try++ {
		now, err := b.cat.Medium(ctx, rec.ID)
		if err == nil && (now.State != catalog.MediumLive || now.Name != rec.Name) {
			err = fmt.Errorf("%q was renamed or removed meanwhile: %w", rec.Name, atoll.ErrConflict)
		}
		if err == nil {
			err = export.RequireDetached(now)
		}
		if err == nil {
			now, err = b.prepareName(ctx, now, to)
		}
		if err != nil {
			return rec, nil, err
		}
		moved, old, err := b.cat.RenameMedium(ctx, now, to, o)
		if !errors.Is(err, atoll.ErrConflict) || try == maxTries {
			return moved, old, err
		}
	}
}

// freeTarget sees to it that nobody has the medium open that a rename replaces.
// One of another server goes to the trash there.
func (b *Backend) freeTarget(ctx context.Context, name string) error {
	rec, err := naming.Find(ctx, b.cat, name)
	if errors.Is(err, atoll.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := b.refuseInMirror(rec); err != nil {
		return err
	}
	if c, err := b.router.OwnerOf(ctx, rec.ID); err != nil {
		return err
	} else if c != nil {
		_, err := c.Trash.MoveToTrash(api.Forwarding(ctx), &atollv1.MoveToTrashRequest{Name: name})
		if err == nil {
			b.noteReplaced(ctx, rec)
		}
		return err
	}
	return b.unused(ctx, rec)
}

// ChangeOwner implements api.Names.
func (b *Backend) ChangeOwner(ctx context.Context, r *atollv1.ChangeOwnerRequest) (*atollv1.Entry, error) {
	if err := catalog.CheckUserName(r.Owner); err != nil {
		return nil, err
	}
	e, err := b.cat.Entry(ctx, r.Path)
	if err == nil && grantOn(e).Owner != r.Owner {
		err = b.withdrawGrants(ctx, grantOn(e).SameTarget)
	}
	if err != nil {
		return nil, err
	}
	if e.Dir != nil {
		d, err := b.cat.SetDirectoryOwner(ctx, r.Path, r.Owner)
		if err != nil {
			return nil, err
		}
		return b.describeEntry(ctx, catalog.Entry{Path: r.Path, Dir: &d})
	}
	m, err := b.update(ctx, e.Medium.ID, func(m *catalog.Medium) error {
		m.Owner = r.Owner
		return nil
	})
	if err != nil {
		return nil, err
	}
	if settings.IsBucket(m) {
		defer outlastS3Caches(ctx)
	}
	return b.describeEntry(ctx, catalog.Entry{Path: m.Name, Medium: &m})
}

// SetProperties implements api.Names.
func (b *Backend) SetProperties(ctx context.Context, r *atollv1.SetPropertiesRequest) (*atollv1.Entry, error) {
	rec, err := naming.Find(ctx, b.cat, r.Path)
	if err != nil {
		return nil, err
	}
	m, err := b.update(ctx, rec.ID, func(m *catalog.Medium) error {
		if mediaset.Mirrored(*m) {
			return mediaset.RefuseReceiving(*m)
		}
		if r.Properties[settings.KeyspaceProperty] != "" {
			lookup := func(id atoll.MediumID) (catalog.Medium, error) { return b.cat.Medium(ctx, id) }
			if err := settings.RepairKeyspace(m, lookup); err != nil {
				return err
			}
		}
		return settings.ChangeProperties(m, r.Properties)
	})
	if err != nil {
		return nil, err
	}
	return b.describeEntry(ctx, catalog.Entry{Path: m.Name, Medium: &m})
}

// update changes a medium's record, again if someone else did in between.
func (b *Backend) update(ctx context.Context, id atoll.MediumID, change func(*catalog.Medium) error) (catalog.Medium, error) {
	for range maxTries {
		m, err := b.cat.Medium(ctx, id)
		if err == nil && m.State != catalog.MediumLive {
			err = fmt.Errorf("medium %v is %s: %w", id, m.State, atoll.ErrNotExist)
		}
		old := m
		old.Props = maps.Clone(m.Props)
		if err == nil {
			err = change(&m)
		}
		if err != nil {
			return catalog.Medium{}, err
		}
		wasPublic := keepPrivate(old, &m)
		m, err = b.cat.UpdateMedium(ctx, m)
		if err == nil && wasPublic {
			b.noteKeptPrivate(ctx, m)
		}
		if err == nil && (m.Owner != old.Owner || !maps.Equal(m.Props, old.Props)) {
			b.logChange(ctx, m)
		}
		if !errors.Is(err, atoll.ErrConflict) {
			return m, err
		}
	}
	return catalog.Medium{}, fmt.Errorf("change medium %v: %w", id, atoll.ErrConflict)
}
