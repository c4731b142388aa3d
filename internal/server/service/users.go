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
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Authenticate implements api.Users.
func (b *Backend) Authenticate(ctx context.Context, r *atollv1.AuthenticateRequest) (*atollv1.User, error) {
	u, err := b.cat.User(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	if u.Hash == "" {
		if u.Strict {
			return nil, api.WithHint(fmt.Errorf("user %q requires a password but has none: %w", u.Name, atoll.ErrDenied), fmt.Sprintf("set one with %q", "atoll user passwd "+u.Name))
		}
		return nil, fmt.Errorf("user %q has no password: %w", u.Name, atoll.ErrNotExist)
	}
	if err := b.logins.Verify(ctx, u, r.Password); err != nil {
		return nil, err
	}
	return userMessage(u), nil
}

func userMessage(u catalog.User) *atollv1.User {
	return &atollv1.User{QuotaBytes: u.Quota, Directory: u.Directory, Name: u.Name, HasPassword: u.Hash != "" && u.SignOn == nil, SignOn: signOnMessage(u), Strict: u.Strict, Admin: u.Admin, Viewer: u.Viewer, Created: timestamppb.New(u.Created)}
}

// CreateUser implements api.Users.
func (b *Backend) CreateUser(ctx context.Context, r *atollv1.CreateUserRequest) (*atollv1.User, error) {
	u := catalog.User{Name: r.Name, Strict: r.Strict, Admin: r.Admin, Viewer: r.Viewer, Directory: r.Directory}
	if err := cmp.Or(checkLoginName(r.Name), checkViewer(u)); err != nil {
		return nil, err
	}
	if r.Strict && r.Password == "" {
		return nil, api.WithHint(fmt.Errorf("user %q: a strict user without a password could never log in: %w", r.Name, atoll.ErrInvalid), "set a password, or omit strict")
	}
	var err error
	if u.Hash, err = b.logins.HashPassword(ctx, r.Name, r.Password); err != nil {
		return nil, err
	}
	if err := b.checkNewUser(ctx, u.Name); err != nil {
		return nil, err
	}
	create := b.cat.CreateUser
	if r.Adopt {
		create = b.cat.AdoptUser
	}
	if err := b.makeUserDirectory(ctx, u, r.Adopt); err != nil {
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

// ListUsers implements api.Users.
func (b *Backend) ListUsers(ctx context.Context, _ *atollv1.ListUsersRequest) (*atollv1.ListUsersResponse, error) {
	users, err := b.cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	out := &atollv1.ListUsersResponse{}
	for _, u := range users {
		m := userMessage(u)
		if m.UsedBytes, err = b.used(ctx, u); err != nil {
			return nil, err
		}
		out.Users = append(out.Users, m)
	}
	return out, nil
}

// UpdateUser implements api.Users. An empty password takes the password away.
func (b *Backend) UpdateUser(ctx context.Context, r *atollv1.UpdateUserRequest) (*atollv1.User, error) {
	hash, err := b.logins.HashPassword(ctx, r.Name, r.GetPassword())
	if err != nil {
		return nil, err
	}
	for range maxTries {
		u, err := b.cat.User(ctx, r.Name)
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
		if err := cmp.Or(checkLocal(u), checkNotAdmin(u), checkViewer(u)); err != nil {
			return nil, err
		}
		if u.Strict && u.Hash == "" {
			return nil, api.WithHint(fmt.Errorf("user %q: a strict user without a password could never log in: %w", r.Name, atoll.ErrInvalid), "set a password, or omit strict")
		}
		u, err = b.cat.UpdateUser(ctx, u)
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

// DeleteUser implements api.Users. The user's certificates and access keys are revoked, so that they are not valid for
// a later user of that name.
func (b *Backend) DeleteUser(ctx context.Context, r *atollv1.DeleteUserRequest) (*atollv1.DeleteUserResponse, error) {
	if r.Name == catalog.Root {
		return nil, b.cat.RemoveUser(ctx, r.Name) // The catalog refuses that.
	}
	if _, err := b.cat.User(ctx, r.Name); errors.Is(err, atoll.ErrNotExist) { // A rejected call leaves no event, so it must revoke nothing.
		return nil, fmt.Errorf("remove user %q: %w", r.Name, atoll.ErrNotExist)
	} else if err != nil {
		return nil, err
	}
	c := catalog.Certificate{User: r.Name}
	if have, is := b.cat.State().Certificates[c.Subject()]; is && have.Valid() {
		if _, err := b.cat.RevokeCertificate(ctx, c, have.Expires); err != nil {
			return nil, err
		}
	}
	if err := b.revokeAccessKeysOf(ctx, r.Name); err != nil {
		return nil, err
	}
	if err := b.withdrawGrants(ctx, func(g catalog.Grant) bool { return g.Owner == r.Name }); err != nil {
		return nil, err
	}
	return &atollv1.DeleteUserResponse{}, b.cat.RemoveUser(ctx, r.Name)
}

// maxTries bounds the attempts to update a record that others change concurrently.
const maxTries = 16
