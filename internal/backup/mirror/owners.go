package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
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
