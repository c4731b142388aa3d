package service

import (
	"cmp"
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// EnsureUser implements mirror.Control.
func (b *Backend) EnsureUser(ctx context.Context, u catalog.User) (catalog.User, error) {
	have, err := b.cat.User(ctx, u.Name)
	if !errors.Is(err, atoll.ErrNotExist) {
		return have, err
	}
	if err := b.checkForeignUser(ctx, u); err != nil {
		return catalog.User{}, err
	}
	if have, err = b.cat.ImportUser(ctx, u); errors.Is(err, atoll.ErrExist) {
		return b.cat.User(ctx, u.Name)
	}
	if err == nil {
		b.note(ctx, callEvent(u.Name, "", "create user for a mirror's buckets"))
	}
	if errors.Is(err, catalog.ErrNameOwns) { // The promotion goes on, so only this says why the keys do not work.
		b.note(ctx, callEvent(u.Name, "", "create no user for a mirror's buckets, and activate none of its keys: other media belong to that name"))
	}
	return have, err
}

// checkForeignUser validates a user that comes from another cluster.
func (b *Backend) checkForeignUser(ctx context.Context, u catalog.User) error {
	err := cmp.Or(b.checkNewUser(ctx, u.Name), checkNotAdmin(u))
	if u.Directory != "" {
		err = cmp.Or(err, catalog.ValidateDirectory(u.Directory))
	}
	return err
}
