package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// accountOf returns catalog.User.Account for a name, or "" if no user has it.
func (g *Manager) accountOf(ctx context.Context, name string) (string, error) {
	u, err := g.cat.User(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return "", nil
	}
	return u.Account(), err
}

// checkOwner refuses to give a medium to the owner that the other cluster names, who has an account there. A user of
// single sign-on may have chosen that name, and so must be the same person.
func (g *Manager) checkOwner(ctx context.Context, medium, owner, account string) error {
	here, err := g.accountOf(ctx, owner)
	if err != nil {
		return err
	}
	if here != "" && here != account {
		return api.WithHint(fmt.Errorf("its owner %q is another person here, who uses single sign-on: %w", owner, atoll.ErrDenied),
			"give the medium another owner at the source, or remove that user here")
	}
	return g.opts.Control.CheckReserved(ctx, medium, owner)
}

// ensureOwner returns the user who gets an owner's keys at a promotion, and creates a missing one. The keys of a user of
// single sign-on go only to the same account, so that they work only while the provider confirms the person.
func (g *Manager) ensureOwner(ctx context.Context, o catalog.MirrorOwner) (catalog.User, error) {
	u := catalog.User{Name: o.Name, Strict: o.Strict, Directory: o.Directory}
	if o.Account != "" {
		var err error
		if u.SignOn, err = catalog.ParseAccount(o.Account); err != nil {
			return u, err
		}
		u.Strict, u.SignOn.Suspended = true, "the user has not signed in since the promotion"
	}
	u, err := g.opts.Control.EnsureUser(ctx, u)
	if err == nil && o.Account != "" && u.Account() != o.Account {
		err = fmt.Errorf("user %q is not the account of single sign-on that has this name in the other cluster: %w", o.Name, atoll.ErrDenied)
	}
	return u, err
}
