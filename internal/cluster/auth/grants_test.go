package auth

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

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
		"made a viewer":     {plain, func(u *catalog.User) { u.Viewer = true }, ended{true, true, true}},
		"removed":           {driver, func(u *catalog.User) { u.Name = "bert" }, ended{true, true, true}},
		"added again":       {plain, func(u *catalog.User) { u.Created = time.Unix(2, 0) }, ended{true, true, true}},
		"new password":      {plain, func(u *catalog.User) { u.Hash = "new" }, ended{false, true, true}},
		"no password":       {plain, func(u *catalog.User) { u.Hash = "" }, ended{false, true, true}},
		"driver's password": {driver, func(u *catalog.User) { u.Hash = "new" }, ended{false, true, false}},
	} {
		s, cat := newReviewed(c.user)
		g := s.callerOf(c.user).Grant
		state := func() ended { return ended{g.Account.Err() != nil, g.Login.Err() != nil, g.Attachments.Err() != nil} }
		c.change(&c.user)
		cat.users, cat.err = map[string]catalog.User{c.user.Name: c.user}, atoll.ErrUnavailable
		reviewNow(t, s)
		if got := state(); got != (ended{}) {
			t.Errorf("%s: without the catalog, %+v have ended", name, got)
		}
		cat.err = nil
		reviewNow(t, s)
		if got := state(); got != c.want {
			t.Errorf("%s: %+v have ended, want %+v", name, got, c.want)
		}
	}
}
