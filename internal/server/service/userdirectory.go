package service

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// A user with a directory is the credential of a program that provisions storage, such as the
// CSI driver. It creates nothing outside the directory, and sets the rate limits inside.

// makeUserDirectory makes the directory of a new user, if the user is to have one. It comes before
// the user's record, so a call that was cut short can be repeated.
func (svc *userService) makeUserDirectory(ctx context.Context, u catalog.User, adopt bool) error {
	if u.Directory == "" {
		return nil
	}
	if err := errors.Join(catalog.CheckUserName(u.Name), catalog.ValidateDirectory(u.Directory), naming.CheckNotAdmin(u)); err != nil {
		return err
	}
	if naming.InMiMeiDir(u.Directory) {
		return naming.RefuseReserved(u.Directory, "MiMei")
	}
	if err := naming.CheckReserved(ctx, svc.cat, u.Directory, u.Name); err != nil {
		return err
	}
	if _, err := svc.cat.User(ctx, u.Name); !errors.Is(err, atoll.ErrNotExist) {
		return err // If the user exists, creating it says so.
	}
	if !adopt { // A user who will be refused must leave no directory.
		if err := svc.cat.CheckNewOwner(ctx, u); err != nil {
			return fmt.Errorf("record user %q: %w", u.Name, err)
		}
	}
	d, err := svc.cat.MakeDirectory(ctx, u.Directory, u.Name, true)
	if err == nil && d.Owner != u.Name {
		return api.WithHint(fmt.Errorf("directory %q belongs to %q, not to the new user: %w", u.Directory, d.Owner, atoll.ErrInvalid),
			fmt.Sprintf("choose another directory, or run %q first", "atoll chown "+u.Name+" "+u.Directory))
	}
	return err
}

// confined returns ErrDenied if the user has a directory and path lies outside it. kind is as for place.
func (r rights) confined(ctx context.Context, path string, kind catalog.MediumKind) error {
	dir, err := r.gate.logins.Directory(ctx, r.user)
	inside := strings.HasPrefix(path, dir+"/") || path == dir && kind == ""
	if err != nil || dir == "" || inside {
		return err
	}
	return fmt.Errorf("create %q: user %q is limited to the directory %q: %w", path, r.user, dir, atoll.ErrDenied)
}

func (r rights) setLimits(ctx context.Context, q *atollv1.SetLimitsRequest) error {
	dir, err := r.gate.logins.Directory(ctx, r.user)
	if err == nil && (dir == "" || !strings.HasPrefix(q.Name, dir+"/")) {
		return onlyAdmins()
	}
	return err
}
