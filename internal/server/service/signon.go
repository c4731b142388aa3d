package service

import (
	"cmp"
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// CheckNewUserName refuses a name that no new user may have.
func (b *Backend) CheckNewUserName(ctx context.Context, name string) error {
	return cmp.Or(checkLoginName(name), b.checkNewUser(ctx, name))
}

// signOnMessage returns nil for a local user.
func signOnMessage(u catalog.User) *atollv1.SignOnAccount {
	if u.SignOn == nil {
		return nil
	}
	return &atollv1.SignOnAccount{Issuer: u.SignOn.Issuer, Subject: u.SignOn.Subject, Suspended: u.SignOn.Suspended}
}

// checkLocal refuses to change the password or role of a user of single sign-on, which would outlast the provider's decision.
func checkLocal(u catalog.User) error {
	if u.SignOn == nil {
		return nil
	}
	return api.WithHint(fmt.Errorf("user %q signs in at the identity provider, which keeps the password and decides the role: %w", u.Name, atoll.ErrInvalid),
		`change them there; "atoll login --print" makes a password for programs`)
}

// restoreSignOn binds a user from a store to the same account at the provider, if this cluster can.
func (b *Backend) restoreSignOn(u *catalog.User, saved offsite.User) error {
	if saved.Issuer == "" {
		return nil
	}
	u.Hash, u.Strict, u.Admin = "", true, false
	u.SignOn = &catalog.SignOn{Issuer: saved.Issuer, Subject: saved.Subject, Suspended: "the user has not signed in since the restore"}
	if u.Name == catalog.Root {
		return fmt.Errorf("root cannot be a user of single sign-on: %w", atoll.ErrInvalid)
	}
	return nil
}

func (r rights) endLogins(_ context.Context, q *atollv1.EndLoginsRequest) error {
	if q.User != r.user {
		return onlyAdmins()
	}
	return nil
}
