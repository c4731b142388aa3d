package service

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/manage/managetest"
)

func TestNewUserNeedsAUsableName(t *testing.T) {
	cat := newCatalog(t)
	users := &userService{cat: cat, logins: auth.New(cat, nil)}
	for _, c := range []struct {
		name string
		want error
	}{
		{"alice", nil}, {"alice", atoll.ErrExist}, {"a:b", atoll.ErrInvalid}, {"default", atoll.ErrInvalid}, {"db0", atoll.ErrInvalid}, {atoll.MiMeiDir, atoll.ErrInvalid},
	} {
		if _, err := users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: c.name}); !errors.Is(err, c.want) {
			t.Errorf("user %q: got %v, want %v", c.name, err, c.want)
		}
	}
}

// A later user of the same name must not find the directory shared.
func TestGrantsEndWithTheirOwner(t *testing.T) {
	ctx, cat := t.Context(), newCatalog(t)
	users, names := &userService{cat: cat, logins: auth.New(cat, nil)}, &namespaceService{cat: cat}
	ok := succeeds(t)
	wantGrants := func(want int) {
		t.Helper()
		if list, err := names.ListGrants(ctx, &atollv1.ListGrantsRequest{}); err != nil || len(list.Grants) != want {
			t.Fatalf("got %v, %v; want %d grants", list, err, want)
		}
	}
	ok(users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "alice"}))
	ok(users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob"}))
	ok(cat.MakeDirectory(ctx, "shared", "alice", false))
	ok(names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "shared", User: "bob", Access: accessRead}))
	wantGrants(1)
	ok(users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "alice"}))
	wantGrants(0)
}

func TestPasswordsAreSetChangedAndRemoved(t *testing.T) {
	ctx, cat, ok := t.Context(), newCatalog(t), succeeds(t)
	users := &userService{cat: cat, logins: auth.New(cat, nil)}
	login := func(name, password string) (*atollv1.User, error) {
		return users.Authenticate(ctx, &atollv1.AuthenticateRequest{Name: name, Password: password})
	}
	invalid, denied, missing := managetest.Fails(t, atoll.ErrInvalid, ""), managetest.Fails(t, atoll.ErrDenied, ""), managetest.Fails(t, atoll.ErrNotExist, "")

	invalid(users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob", Strict: true}))
	if u, err := users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob", Password: "secret", Strict: true}); err != nil || !u.HasPassword || !u.Strict {
		t.Fatalf("made %v: %v", u, err)
	}
	for range 2 { // The second time it is remembered.
		ok(login("bob", "secret"))
	}
	denied(login("bob", "Secret"))
	denied(login("bob", ""))
	missing(login("eve", "x"))
	missing(login("root", "x"))

	ok(users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "bob", Password: new("other")}))
	denied(login("bob", "secret"))
	ok(login("bob", "other"))
	invalid(users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "bob", Password: new("")}))
	ok(users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "bob", Password: new(""), Strict: new(false)}))
	missing(login("bob", ""))

	invalid(users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "root", Admin: new(false)}))
	ok(users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "root", Password: new("other")}))
	ok(login("root", "other"))
	if l, err := users.ListUsers(ctx, &atollv1.ListUsersRequest{}); err != nil || len(l.Users) != 2 || l.Users[1].Name != "root" || !l.Users[1].Admin {
		t.Errorf("the users are %v: %v", l, err)
	}
	invalid(users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "root"}))
	ok(users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "bob"}))
}
