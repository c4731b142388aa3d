package offsite

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Is reports whether a saved user is the user of its name here: root, one that was restored from it, or the same account
// of single sign-on.
func (saved User) Is(here catalog.User) bool {
	sameAccount := here.SignOn != nil && here.Account() == catalog.AccountOf(saved.Issuer, saved.Subject)
	return here.Name == catalog.Root || here.Created.Equal(saved.Created) || sameAccount
}

// Owners keeps the media of one restore from users who only share their owners' names.
type Owners struct {
	store *Store
	cat   *catalog.Catalog
	users map[string][]User // The key is a cluster's ID.
}

// NewOwners returns the Owners for a restore from a store.
func NewOwners(store *Store, cat *catalog.Catalog) *Owners {
	return &Owners{store: store, cat: cat, users: map[string][]User{}}
}

// Vet returns c with root in place of such owners of the medium and its directories, and a note for each.
// renamed says that the medium gets another name, and so the owner that it had when it was copied.
func (o *Owners) Vet(ctx context.Context, c Copy, renamed bool) (_ Copy, notes []string, _ error) {
	c.Location.DirOwners = slices.Clone(c.Location.DirOwners)
	names := []*string{&c.Location.Owner}
	if renamed || c.Location.Owner == "" {
		names[0] = &c.Meta.Owner
	}
	for i := range c.Location.DirOwners {
		names = append(names, &c.Location.DirOwners[i])
	}
	for _, name := range names {
		other, err := o.isOther(ctx, c, *name, renamed || c.Location.Deleted || c.Location.past)
		if err != nil {
			return c, nil, err
		}
		if other {
			notes = append(notes, fmt.Sprintf("%s: root takes the place of its owner %q, who may be another person here", c.Label(), *name))
			*name = catalog.Root
		}
	}
	return c, slices.Compact(notes), nil
}

// isOther reports whether a name in a copy belongs to a user who is newer than this cluster's copy, or to a user whom
// nothing shows to be the other cluster's.
// past says that the name may have had another holder since the copy.
func (o *Owners) isOther(ctx context.Context, c Copy, name string, past bool) (bool, error) {
	here, err := o.cat.User(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return false, nil
	}
	if err != nil || name == catalog.Root {
		return false, err
	}
	id := clusterOf(c.Medium)
	if id == o.cat.State().Cluster.ID.String() {
		return past && c.Time.Before(here.Created), nil
	}
	if _, read := o.users[id]; !read {
		switch description, err := o.store.readCluster(ctx, id); {
		case err == nil:
			o.users[id] = description.Users
		case errors.Is(err, atoll.ErrNotExist), errors.Is(err, atoll.ErrCorrupt), errors.Is(err, atoll.ErrVersion):
			o.users[id] = nil
		default:
			return false, err
		}
	}
	return !slices.ContainsFunc(o.users[id], func(saved User) bool {
		return saved.Name == name && saved.Is(here) && !(past && c.Time.Before(saved.Created))
	}), nil
}
