package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Gateways create media on first use under names that anybody can foresee: root's Redis databases
// at the top level, and each user's in the directory with the user's name. Whoever took such a
// name first would own what another stores there, or lock the other out.

// CheckReserved returns ErrDenied if path is reserved for another user than owner, who is to own
// something new there. The rule holds for every kind and every caller; only root may own any name.
// In a directory that exists, it reserves just the numbered databases, and leaves the rest to
// the directory's owner.
func (b *Backend) CheckReserved(ctx context.Context, path, owner string) error {
	top, below, _ := strings.Cut(path, "/")
	if owner == catalog.Root {
		return nil
	}
	holder, err := b.holderOf(ctx, top)
	if err != nil || holder == "" || holder == owner {
		return err
	}
	if second, _, _ := strings.Cut(below, "/"); !atoll.IsNumberedDatabase(second) || catalog.HomeOf(owner) == top {
		if e, err := b.cat.Entry(ctx, top); e.Dir != nil || unlessMissing(err) != nil {
			return err
		}
	}
	return errReserved(path, fmt.Sprintf("user %q", holder))
}

// holderOf returns the user for whom a top-level name is reserved, or "".
func (b *Backend) holderOf(ctx context.Context, top string) (string, error) {
	if atoll.IsNumberedDatabase(top) {
		return catalog.Root, nil
	}
	if inMiMeiDir(top) { // Earlier releases accepted a user of this name.
		return "", nil
	}
	return b.userWithHome(ctx, top)
}

// userWithHome returns the user whose catalog.HomeOf is home, or "".
func (b *Backend) userWithHome(ctx context.Context, home string) (string, error) {
	u, err := b.cat.User(ctx, home)
	if address := catalog.EmailNameOf(home); address != home && errors.Is(err, atoll.ErrNotExist) {
		u, err = b.cat.User(ctx, address)
	}
	return u.Name, unlessMissing(err)
}

// inMiMeiDir reports whether a path is or lies in MiMei's directory. Users own media there, but
// only the gateway and administrators create them.
func inMiMeiDir(path string) bool { return strings.HasPrefix(path+"/", atoll.MiMeiDir+"/") }

func errReserved(path, holder string) error {
	return api.WithHint(fmt.Errorf("the name %q is reserved for %s: %w", path, holder, atoll.ErrDenied), "choose another name")
}

// unlessMissing drops the error of a lookup that has found nothing.
func unlessMissing(err error) error {
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return nil
	}
	return err
}

// checkNewName applies CheckReserved to the name that a request gives to something, if it does.
// Mirrors and restores from a remote learn their owners later, and call CheckReserved then.
func (b *Backend) checkNewName(ctx context.Context, who api.Caller, request any) error {
	var path, owner, source string
	switch q := request.(type) {
	case *atollv1.CreateVolumeRequest:
		path, owner = q.Name, q.Owner
	case *atollv1.MakeDirectoryRequest:
		path, owner = q.Path, q.Owner
	case *atollv1.CloneVersionRequest:
		path, owner, source = q.Name, q.Owner, q.Source
	case *atollv1.RenameRequest:
		path, source = q.To, q.From
	case *atollv1.RestoreTrashRequest:
		m, err := b.trashed(ctx, q.Id, q.Path, "")
		if err != nil {
			return err
		}
		path, owner = cmp.Or(q.NewPath, m.Name), m.Owner
	default:
		return nil
	}
	if !who.Root {
		owner = cmp.Or(owner, who.Name)
	}
	if name, _, _ := strings.Cut(source, "@"); owner == "" && name != "" {
		m, err := b.cat.MediumByName(ctx, name)
		if err != nil {
			return unlessMissing(err) // The call reports a missing source.
		}
		owner = m.Owner
	}
	return b.CheckReserved(ctx, path, cmp.Or(owner, catalog.Root))
}

// checkNewUser refuses a user whose reserved names are a gateway's, or another user's already.
func (b *Backend) checkNewUser(ctx context.Context, name string) error {
	if _, err := b.cat.User(ctx, name); !errors.Is(err, atoll.ErrNotExist) {
		return err // If the user exists, creating it says so.
	}
	if inMiMeiDir(name) || atoll.IsNumberedDatabase(name) {
		return api.WithHint(fmt.Errorf("user name %q is reserved, because a gateway stores data under it: %w", name, atoll.ErrInvalid), "choose another name")
	}
	home := catalog.HomeOf(name)
	if other, err := b.userWithHome(ctx, home); err != nil {
		return err
	} else if other != "" && other != name {
		return api.WithHint(fmt.Errorf("user %q needs the name %q, which is reserved for user %q: %w", name, home, other, atoll.ErrInvalid), "choose another name")
	}
	paths := []string{home}
	for i := range atoll.NumberedDatabases {
		paths = append(paths, fmt.Sprintf("%s/db%d", home, i))
	}
	for _, path := range paths {
		e, err := b.cat.Entry(ctx, path)
		var owner string
		switch {
		case e.Dir != nil:
			owner = e.Dir.Owner
		case e.Medium != nil:
			owner = e.Medium.Owner
		case path == home || unlessMissing(err) != nil:
			return unlessMissing(err)
		}
		if owner != "" && owner != name && owner != catalog.Root {
			return api.WithHint(fmt.Errorf("user %q needs the name %q, which belongs to user %q: %w", name, path, owner, atoll.ErrInvalid),
				fmt.Sprintf("rename or remove it, or run %q and add the user with --adopt", "atoll chown "+name+" "+path))
		}
	}
	return nil
}
