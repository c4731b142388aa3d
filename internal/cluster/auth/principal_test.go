package auth

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestOwnerOrAdministrator(t *testing.T) {
	anna, admin := PrincipalOf(catalog.User{Name: "anna"}), PrincipalOf(catalog.User{Name: "carl", Admin: true})
	for _, c := range []struct {
		who             Principal
		owner           string
		use, administer bool
	}{
		{anna, "anna", true, false},
		{anna, "bert", false, false},
		{anna, "", false, false},
		{Principal{}, "", false, false},
		{admin, "bert", true, true},
		{PrincipalOf(catalog.User{Name: catalog.Root}), "bert", true, true},
	} {
		for act, want := range map[Action]bool{Read: c.use, Write: c.use, Administer: c.administer} {
			err := c.who.Check(act, "volume", "disk", c.owner)
			if c.who.May(act, c.owner) != want || errors.Is(err, atoll.ErrDenied) == want {
				t.Errorf("%+v, action %d, owner %q: %v; want allowed = %v", c.who, act, c.owner, err, want)
			}
		}
	}
}

// A key stands for the owner of one volume, and never for an administrator.
func TestPermitByKey(t *testing.T) {
	s, secret := New(new(catalog.Catalog), nil), []byte("secret")
	s.users = func(context.Context) ([]catalog.User, error) { return nil, nil }
	s.Keys.secret.Store(&secret)
	disk, other := catalog.Medium{ID: 1, Owner: "anna"}, catalog.Medium{ID: 2, Owner: "anna"}
	keyed := Credential{}.WithKey(s.Keys.Issue(disk, time.Now().Add(time.Hour)))
	if err := s.Permit(t.Context(), Principal{}, keyed, Write, "volume", disk); err != nil {
		t.Errorf("its own volume: %v", err)
	}
	for what, err := range map[string]error{
		"another volume": s.Permit(t.Context(), Principal{}, keyed, Read, "volume", other),
		"administration": s.Permit(t.Context(), Principal{}, keyed, Administer, "volume", disk),
		"no key":         s.Permit(t.Context(), Principal{}, Credential{}, Read, "volume", disk),
	} {
		if !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
