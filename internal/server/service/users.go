package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/offsite"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// userService serves UserService.
type userService struct {
	cat        *catalog.Catalog
	logins     *auth.Service
	membership *member.Membership
}

func (svc *userService) Authenticate(ctx context.Context, r *atollv1.AuthenticateRequest) (*atollv1.User, error) {
	u, err := svc.cat.User(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	if u.Hash == "" {
		if u.Strict {
			return nil, api.WithHint(fmt.Errorf("user %q requires a password but has none: %w", u.Name, atoll.ErrDenied), fmt.Sprintf("set one with %q", "atoll user passwd "+u.Name))
		}
		return nil, fmt.Errorf("user %q has no password: %w", u.Name, atoll.ErrNotExist)
	}
	if err := svc.logins.Verify(ctx, u, r.Password); err != nil {
		return nil, err
	}
	return userMessage(u), nil
}

func userMessage(u catalog.User) *atollv1.User {
	return &atollv1.User{QuotaBytes: u.Quota, Directory: u.Directory, Name: u.Name, HasPassword: u.Hash != "" && u.SignOn == nil, SignOn: signOnMessage(u), Strict: u.Strict, Admin: u.Admin, Viewer: u.Viewer, Created: timestamppb.New(u.Created)}
}

func (svc *userService) CreateUser(ctx context.Context, r *atollv1.CreateUserRequest) (*atollv1.User, error) {
	u := catalog.User{Name: r.Name, Strict: r.Strict, Admin: r.Admin, Viewer: r.Viewer, Directory: r.Directory}
	if err := cmp.Or(checkLoginName(r.Name), checkViewer(u)); err != nil {
		return nil, err
	}
	if r.Strict && r.Password == "" {
		return nil, api.WithHint(fmt.Errorf("user %q: a strict user without a password could never log in: %w", r.Name, atoll.ErrInvalid), "set a password, or omit strict")
	}
	var err error
	if u.Hash, err = svc.logins.HashPassword(ctx, r.Name, r.Password); err != nil {
		return nil, err
	}
	if err := naming.CheckNewUser(ctx, svc.cat, u.Name); err != nil {
		return nil, err
	}
	create := svc.cat.CreateUser
	if r.Adopt {
		create = svc.cat.AdoptUser
	}
	if err := svc.makeUserDirectory(ctx, u, r.Adopt); err != nil {
		return nil, explainOwner(err)
	}
	u, err = create(ctx, u)
	if errors.Is(err, atoll.ErrExist) {
		return nil, api.WithHint(err, fmt.Sprintf("%q changes its password", "atoll user passwd "+r.Name))
	}
	if err != nil {
		return nil, explainOwner(err)
	}
	return userMessage(u), nil
}

// explainOwner adds the remedies to the refusal of a name to which something belongs.
func explainOwner(err error) error {
	if errors.Is(err, catalog.ErrNameOwns) {
		return api.WithHint(err, `choose another name, or give all that belongs to this one away; "atoll user add --adopt" gives it to the new user`)
	}
	return err
}

// checkViewer refuses a viewer who has another role too.
func checkViewer(u catalog.User) error {
	if !u.Viewer {
		return nil
	}
	if u.Admin || u.Name == catalog.Root || u.Directory != "" {
		return fmt.Errorf("user %q: a viewer cannot be an administrator or have a directory: %w", u.Name, atoll.ErrInvalid)
	}
	return nil
}

// checkLoginName refuses a name with which some gateway's clients could not log in. Earlier releases accepted such
// names, so only new users are checked.
func checkLoginName(name string) error {
	why, instead := "", strings.ReplaceAll(strings.TrimSpace(name), ":", ".")
	switch {
	case strings.Contains(name, ":"):
		why = `in HTTP logins and URLs, ":" ends the name`
	case name != instead:
		why = "it begins or ends with a space"
	case name == "default":
		why, instead = "Redis clients send it when they have no name", "app"
	default:
		return nil
	}
	return api.WithHint(fmt.Errorf("%q cannot be a user's name: %s: %w", name, why, atoll.ErrInvalid), fmt.Sprintf("choose another, such as %q", cmp.Or(instead, "app")))
}

func (svc *userService) ListUsers(ctx context.Context, _ *atollv1.ListUsersRequest) (*atollv1.ListUsersResponse, error) {
	users, err := svc.cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListUsersResponse{}
	for _, u := range users {
		m := userMessage(u)
		if m.UsedBytes, err = manage.UsedBy(ctx, svc.cat, u); err != nil {
			return nil, err
		}
		out.Users = append(out.Users, m)
	}
	return out, nil
}

// UpdateUser serves the API call. An empty password takes the password away.
func (svc *userService) UpdateUser(ctx context.Context, r *atollv1.UpdateUserRequest) (*atollv1.User, error) {
	hash, err := svc.logins.HashPassword(ctx, r.Name, r.GetPassword())
	if err != nil {
		return nil, err
	}
	for range manage.MaxTries {
		u, err := svc.cat.User(ctx, r.Name)
		if err != nil {
			return nil, err
		}
		if r.Password != nil {
			u.Hash = hash
		}
		if r.Strict != nil {
			u.Strict = *r.Strict
		}
		if r.Admin != nil {
			u.Admin = *r.Admin
		}
		if err := cmp.Or(checkLocal(u), naming.CheckNotAdmin(u), checkViewer(u)); err != nil {
			return nil, err
		}
		if u.Strict && u.Hash == "" {
			return nil, api.WithHint(fmt.Errorf("user %q: a strict user without a password could never log in: %w", r.Name, atoll.ErrInvalid), "set a password, or omit strict")
		}
		u, err = svc.cat.UpdateUser(ctx, u)
		if err == nil {
			if r.Admin != nil && !u.Admin {
				outlastS3Caches(ctx)
			}
			return userMessage(u), nil
		}
		if !errors.Is(err, atoll.ErrConflict) && !errors.Is(err, atoll.ErrExist) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("change user %q: %w", r.Name, atoll.ErrConflict)
}

// DeleteUser serves the API call. The user's certificates and access keys are revoked, so that they are not valid for
// a later user of that name.
func (svc *userService) DeleteUser(ctx context.Context, r *atollv1.DeleteUserRequest) (*atollv1.DeleteUserResponse, error) {
	if r.Name == catalog.Root {
		return nil, svc.cat.RemoveUser(ctx, r.Name) // The catalog refuses that.
	}
	if _, err := svc.cat.User(ctx, r.Name); errors.Is(err, atoll.ErrNotExist) { // A rejected call leaves no event, so it must revoke nothing.
		return nil, fmt.Errorf("remove user %q: %w", r.Name, atoll.ErrNotExist)
	} else if err != nil {
		return nil, err
	}
	c := catalog.Certificate{User: r.Name}
	if have, is := svc.cat.State().Certificates[c.Subject()]; is && have.Valid() {
		if _, err := svc.cat.RevokeCertificate(ctx, c, have.Expires); err != nil {
			return nil, err
		}
	}
	if err := svc.revokeAccessKeysOf(ctx, r.Name); err != nil {
		return nil, err
	}
	if err := withdrawGrants(ctx, svc.cat, func(g catalog.Grant) bool { return g.Owner == r.Name }); err != nil {
		return nil, err
	}
	return &atollv1.DeleteUserResponse{}, svc.cat.RemoveUser(ctx, r.Name)
}

// CheckNewUserName refuses a name that no new user may have.
func CheckNewUserName(ctx context.Context, cat *catalog.Catalog, name string) error {
	return cmp.Or(checkLoginName(name), naming.CheckNewUser(ctx, cat, name))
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
func restoreSignOn(u *catalog.User, saved offsite.User) error {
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

func (svc *userService) CertifyUser(ctx context.Context, r *atollv1.CertifyUserRequest) (*atollv1.CertifyUserResponse, error) {
	return svc.membership.CertifyUser(ctx, r)
}
