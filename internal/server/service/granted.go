package service

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// A user sees what is granted to it beside what it owns, and the directories on the way there.

// entryObject describes an entry of the catalog.
func entryObject(e catalog.Entry) auth.Object {
	if e.Medium != nil {
		return auth.MediumObject(*e.Medium)
	}
	return auth.Object{Path: e.Path, Owner: e.Dir.Owner}
}

// grantedAccess returns the field "granted" of a message about a medium or a directory.
func grantedAccess(who auth.Principal, path, id, owner string) string {
	o := auth.Object{Path: path, Owner: owner}
	o.ID, _ = atoll.ParseMediumID(id) // A directory has no such ID.
	switch {
	case who.May(auth.Manage, owner) || !who.Can(auth.Read, o):
		return ""
	case who.Can(auth.Write, o):
		return accessWrite
	}
	return accessRead
}

// accessTo is grantedAccess for the user. It reads no record for an owner.
func (r rights) accessTo(ctx context.Context, path, id, owner string) (string, error) {
	if r.principal().May(auth.Manage, owner) {
		return "", nil
	}
	who, err := r.gate.logins.WithGrants(ctx, r.principal())
	return grantedAccess(who, path, id, owner), err
}

func (r rights) markVolume(ctx context.Context, v *atollv1.Volume) (err error) {
	if v.Granted, err = r.accessTo(ctx, v.Name, v.Id, v.Owner); err != nil || v.Granted == "" || v.Parent == "" {
		return err
	}
	return r.hideParent(ctx, v)
}

// hideParent names a granted clone's parent by its ID, as lists do, unless the user may read the parent.
func (r rights) hideParent(ctx context.Context, v *atollv1.Volume) error {
	id, err := atoll.ParseMediumID(v.Id)
	if err != nil {
		return err
	}
	clone, err := r.gate.cat.Medium(ctx, id)
	if err != nil || clone.Parent == nil { // It was removed or flattened meanwhile.
		v.Parent = ""
		return naming.UnlessMissing(err)
	}
	parent, err := r.gate.cat.Medium(ctx, clone.Parent.Medium)
	if naming.UnlessMissing(err) != nil {
		return err
	}
	who, err := r.gate.logins.WithGrants(ctx, r.principal())
	if !who.Can(auth.Read, auth.MediumObject(parent)) && !who.Keeps(parent.Name) {
		v.Parent = fmt.Sprintf("%v@%d", clone.Parent.Medium, clone.Parent.Version)
	}
	return err
}

func (r rights) markEntry(ctx context.Context, e *atollv1.Entry) (err error) {
	e.Granted, err = r.accessTo(ctx, e.Path, e.Id, e.Owner)
	return err
}

// filterVolumes keeps the media that the user may read, and marks those that are granted.
func (r rights) filterVolumes(ctx context.Context, list *[]*atollv1.Volume) error {
	who, err := r.gate.logins.WithGrants(ctx, r.principal())
	*list = slices.DeleteFunc(*list, func(v *atollv1.Volume) bool {
		if who.May(auth.Read, v.Owner) {
			return false
		}
		auth.RemoveKeys(v) // Keys in lists are not bound to the caller.
		auth.RemoveSockets(v)
		v.Granted = grantedAccess(who, v.Name, v.Id, v.Owner)
		return v.Granted == ""
	})
	return err
}

// filterEntries is filterVolumes for the entries of a directory.
func (r rights) filterEntries(ctx context.Context, list *atollv1.ListDirectoryResponse) error {
	who, above, err := r.directoriesAboveGrants(ctx)
	list.Entries = slices.DeleteFunc(list.Entries, func(e *atollv1.Entry) bool {
		e.Granted = grantedAccess(who, e.Path, e.Id, e.Owner)
		onTheWay := e.Kind == "dir" && above[e.Path]
		return !who.May(auth.Read, e.Owner) && e.Granted == "" && !onTheWay
	})
	return err
}

// directoriesAboveGrants returns the user with its grants, and the directories that lead to their targets.
func (r rights) directoriesAboveGrants(ctx context.Context) (auth.Principal, map[string]bool, error) {
	who, err := r.gate.logins.WithGrants(ctx, r.principal())
	if err != nil {
		return who, nil, err
	}
	grants, err := describeGrants(ctx, r.gate.cat, []catalog.User{{Grants: who.Grants}})
	above := map[string]bool{}
	for _, g := range grants {
		for dir := catalog.ParentPath(g.Path); dir != "" && !g.Trashed; dir = catalog.ParentPath(dir) {
			above[dir] = true
		}
	}
	return who, above, err
}

// seePath is seeEntry for a path. The call itself reports one that is missing.
func (r rights) seePath(ctx context.Context, path string) error {
	e, err := r.gate.cat.Entry(ctx, path)
	if err != nil || path == "" {
		return naming.UnlessMissing(err)
	}
	return r.seeEntry(ctx, e)
}

// seeEntry returns ErrDenied for an entry that lists would not show to the user.
func (r rights) seeEntry(ctx context.Context, e catalog.Entry) error {
	refusal := r.ownEntry(e)
	if refusal == nil {
		return nil
	}
	who, above, err := r.directoriesAboveGrants(ctx)
	onTheWay := e.Dir != nil && above[e.Path]
	if err != nil || who.Can(auth.Read, entryObject(e)) || onTheWay {
		return err
	}
	return refusal
}

// hideImportIDs removes the ID of a running import from its rollback point. Whoever has it can write to the volume.
func hideImportIDs(versions []*atollv1.Version) {
	for _, v := range versions {
		delete(v.Properties, mediaset.PropImportBase)
	}
}
