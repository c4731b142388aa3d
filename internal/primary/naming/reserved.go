package naming

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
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
func CheckReserved(ctx context.Context, cat *catalog.Catalog, path, owner string) error {
	top, below, _ := strings.Cut(path, "/")
	if owner == catalog.Root {
		return nil
	}
	holder, err := holderOf(ctx, cat, top)
	if err != nil || holder == "" || holder == owner {
		return err
	}
	if second, _, _ := strings.Cut(below, "/"); !atoll.IsNumberedDatabase(second) || catalog.HomeOf(owner) == top {
		if e, err := cat.Entry(ctx, top); e.Dir != nil || UnlessMissing(err) != nil {
			return err
		}
	}
	return RefuseReserved(path, fmt.Sprintf("user %q", holder))
}

// holderOf returns the user for whom a top-level name is reserved, or "".
func holderOf(ctx context.Context, cat *catalog.Catalog, top string) (string, error) {
	if atoll.IsNumberedDatabase(top) {
		return catalog.Root, nil
	}
	if InMiMeiDir(top) { // Earlier releases accepted a user of this name.
		return "", nil
	}
	return userWithHome(ctx, cat, top)
}

// userWithHome returns the user whose catalog.HomeOf is home, or "".
func userWithHome(ctx context.Context, cat *catalog.Catalog, home string) (string, error) {
	u, err := cat.User(ctx, home)
	if address := catalog.EmailNameOf(home); address != home && errors.Is(err, atoll.ErrNotExist) {
		u, err = cat.User(ctx, address)
	}
	return u.Name, UnlessMissing(err)
}

// InMiMeiDir reports whether a path is or lies in MiMei's directory. Users own media there, but
// only the gateway and administrators create them.
func InMiMeiDir(path string) bool { return strings.HasPrefix(path+"/", atoll.MiMeiDir+"/") }

// RefuseReserved returns the error for a name that is reserved for holder.
func RefuseReserved(path, holder string) error {
	return api.WithHint(fmt.Errorf("the name %q is reserved for %s: %w", path, holder, atoll.ErrDenied), "choose another name")
}

// UnlessMissing drops the error of a lookup that has found nothing.
func UnlessMissing(err error) error {
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return nil
	}
	return err
}

// CheckNewUser refuses a user whose reserved names are a gateway's, or another user's already.
func CheckNewUser(ctx context.Context, cat *catalog.Catalog, name string) error {
	if _, err := cat.User(ctx, name); !errors.Is(err, atoll.ErrNotExist) {
		return err // If the user exists, creating it says so.
	}
	if InMiMeiDir(name) || atoll.IsNumberedDatabase(name) {
		return api.WithHint(fmt.Errorf("user name %q is reserved, because a gateway stores data under it: %w", name, atoll.ErrInvalid), "choose another name")
	}
	home := catalog.HomeOf(name)
	if other, err := userWithHome(ctx, cat, home); err != nil {
		return err
	} else if other != "" && other != name {
		return api.WithHint(fmt.Errorf("user %q needs the name %q, which is reserved for user %q: %w", name, home, other, atoll.ErrInvalid), "choose another name")
	}
	paths := []string{home}
	for i := range atoll.NumberedDatabases {
		paths = append(paths, fmt.Sprintf("%s/db%d", home, i))
	}
	for _, path := range paths {
		e, err := cat.Entry(ctx, path)
		var owner string
		switch {
		case e.Dir != nil:
			owner = e.Dir.Owner
		case e.Medium != nil:
			owner = e.Medium.Owner
		case path == home || UnlessMissing(err) != nil:
			return UnlessMissing(err)
		}
		if owner != "" && owner != name && owner != catalog.Root {
			return api.WithHint(fmt.Errorf("user %q needs the name %q, which belongs to user %q: %w", name, path, owner, atoll.ErrInvalid),
				fmt.Sprintf("rename or remove it, or run %q and add the user with --adopt", "atoll chown "+name+" "+path))
		}
	}
	return nil
}

// CheckForeignUser validates a user that comes from another cluster.
func CheckForeignUser(ctx context.Context, cat *catalog.Catalog, u catalog.User) error {
	err := cmp.Or(CheckNewUser(ctx, cat, u.Name), CheckNotAdmin(u))
	if u.Directory != "" {
		err = cmp.Or(err, catalog.ValidateDirectory(u.Directory))
	}
	return err
}

// CheckNotAdmin refuses an administrator who is limited to a directory.
func CheckNotAdmin(u catalog.User) error {
	if u.Directory != "" && (u.Admin || u.Name == catalog.Root) {
		return fmt.Errorf("user %q: an administrator cannot be limited to a directory: %w", u.Name, atoll.ErrInvalid)
	}
	return nil
}
