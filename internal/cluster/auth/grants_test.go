package auth

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func listing(users ...catalog.User) func(context.Context) ([]catalog.User, error) {
	return func(context.Context) ([]catalog.User, error) { return users, nil }
}

func TestGrants(t *testing.T) {
	plain := catalog.User{Name: "anna", Hash: "old", Created: time.Unix(1, 0)}
	admin, driver := plain, plain
	admin.Admin, driver.Directory = true, "claims"
	type ended struct{ account, login, attachments bool }
	for name, c := range map[string]struct {
		user   catalog.User
		change func(*catalog.User)
		want   ended
	}{
		"quota":             {plain, func(u *catalog.User) { u.Quota = 1 }, ended{}},
		"promoted":          {plain, func(u *catalog.User) { u.Admin = true }, ended{}},
		"demoted":           {admin, func(u *catalog.User) { u.Admin = false }, ended{true, true, true}},
		"removed":           {driver, func(u *catalog.User) { u.Name = "bert" }, ended{true, true, true}},
		"added again":       {plain, func(u *catalog.User) { u.Created = time.Unix(2, 0) }, ended{true, true, true}},
		"new password":      {plain, func(u *catalog.User) { u.Hash = "new" }, ended{false, true, true}},
		"no password":       {plain, func(u *catalog.User) { u.Hash = "" }, ended{false, true, true}},
		"driver's password": {driver, func(u *catalog.User) { u.Hash = "new" }, ended{false, true, false}},
	} {
		s := New(nil, nil)
		g := s.callerOf(c.user).Grant
		state := func() ended { return ended{g.Account.Err() != nil, g.Login.Err() != nil, g.Attachments.Err() != nil} }
		s.lifetimes.review(t.Context(), func(context.Context) ([]catalog.User, error) { return nil, atoll.ErrUnavailable })
		if got := state(); got != (ended{}) {
			t.Errorf("%s: without the catalog, %+v have ended", name, got)
		}
		c.change(&c.user)
		s.lifetimes.review(t.Context(), listing(c.user))
		if got := state(); got != c.want {
			t.Errorf("%s: %+v have ended, want %+v", name, got, c.want)
		}
	}
}

func TestReviewSparesNewerLogins(t *testing.T) {
	s, old := New(nil, nil), catalog.User{Name: "anna", Hash: "old"}
	s.callerOf(old)
	var login context.Context
	s.lifetimes.review(t.Context(), func(context.Context) ([]catalog.User, error) {
		login = s.callerOf(catalog.User{Name: "anna", Hash: "new"}).Grant.Login
		return []catalog.User{old}, nil
	})
	if login.Err() != nil {
		t.Error("a list from before the new password has ended its login")
	}
}
