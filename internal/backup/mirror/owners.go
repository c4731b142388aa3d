package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// accountOf returns catalog.User.Account for a name, or "" if no user has it.
func (ba *bucketAccess) accountOf(ctx context.Context, name string) (string, error) {
	u, err := ba.cat.User(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return "", nil
	}
	return u.Account(), err
}

// checkOwner refuses to give a medium to the owner that the other cluster names, who has an account there. A user of
// single sign-on may have chosen that name, and so must be the same person.
func (ba *bucketAccess) checkOwner(ctx context.Context, medium, owner, account string) error {
	here, err := ba.accountOf(ctx, owner)
	if err != nil {
		return err
	}
	if here != "" && here != account {
		return api.WithHint(fmt.Errorf("its owner %q is another person here, who uses single sign-on: %w", owner, atoll.ErrDenied),
			"give the medium another owner at the source, or remove that user here")
	}
	return naming.CheckReserved(ctx, ba.cat, medium, owner)
}

// ensureOwner returns the user who gets an owner's keys at a promotion, and creates a missing one. The keys of a user of
// single sign-on go only to the same account, so that they work only while the provider confirms the person.
func (ba *bucketAccess) ensureOwner(ctx context.Context, m catalog.Mirror, o catalog.MirrorOwner) (catalog.User, error) {
	u := catalog.User{Name: o.Name, Strict: o.Strict, Directory: o.Directory, FromCluster: m.Peer}
	if o.Account != "" {
		var err error
		if u.SignOn, err = catalog.ParseAccount(o.Account); err != nil {
			return u, err
		}
		u.Strict, u.SignOn.Suspended = true, "the user has not signed in since the promotion"
	}
	u, err := ba.ensureUser(ctx, u)
	if err == nil && o.Account != "" && u.Account() != o.Account {
		err = fmt.Errorf("user %q is not the account of single sign-on that has this name in the other cluster: %w", o.Name, atoll.ErrDenied)
	}
	return u, err
}

// confine limits a key without a bucket to what it had of a mirror's media, besides those of earlier promotions. Only a
// user who stands for the other cluster's keeps such a key unlimited: any other may have data that were never its own.
func (ba *bucketAccess) confine(ctx context.Context, m catalog.Mirror, k *catalog.AccessKey, u catalog.User) error {
	samePerson := u.FromCluster == m.Peer || u.SignOn != nil && slices.ContainsFunc(m.Owners, func(o catalog.MirrorOwner) bool { return o.Account == u.Account() })
	if k.Bucket != "" || k.Standby && samePerson {
		return nil
	}
	media, err := ba.cat.MediaOf(ctx, m.Media)
	if err != nil {
		return err
	}
	for _, id := range m.Media {
		rec := media[id]
		reached := rec.Kind == catalog.KindFS && (u.Name == catalog.Root || rec.Owner == u.Name)
		if reached && !slices.Contains(k.OnlyBuckets, id) {
			k.OnlyBuckets = append(k.OnlyBuckets, id)
		}
	}
	if len(k.OnlyBuckets) == 0 {
		return fmt.Errorf("access key %s: user %q owns no bucket of the mirror: %w", k.ID, u.Name, atoll.ErrDenied)
	}
	return nil
}

// ensureUser returns the user with u's name, and creates u if there is none.
func (ba *bucketAccess) ensureUser(ctx context.Context, u catalog.User) (catalog.User, error) {
	have, err := ba.cat.User(ctx, u.Name)
	if !errors.Is(err, atoll.ErrNotExist) {
		return have, err
	}
	if err := naming.CheckForeignUser(ctx, ba.cat, u); err != nil {
		return catalog.User{}, err
	}
	if have, err = ba.cat.ImportUser(ctx, u); errors.Is(err, atoll.ErrExist) {
		return ba.cat.User(ctx, u.Name)
	}
	if err == nil {
		ba.noteEvent(ctx, catalog.CallEvent(u.Name, "", "create user for a mirror's buckets"))
	}
	if errors.Is(err, catalog.ErrNameOwns) { // The promotion goes on, so only this says why the keys do not work.
		ba.noteEvent(ctx, catalog.CallEvent(u.Name, "", "create no user for a mirror's buckets, and activate none of its keys: other media belong to that name"))
	}
	return have, err
}
