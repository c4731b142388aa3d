package service

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

// newCatalog returns the catalog of a cluster without servers.
func newCatalog(t *testing.T) *catalog.Catalog {
	t.Helper()
	memory := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { memory.Close() })
	cat, err := catalog.Open(t.Context(), memory.Client("test"), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cat.Close() })
	if _, err := cat.Init(t.Context(), catalog.Cluster{Level: catalog.Level}); err != nil {
		t.Fatal(err)
	}
	return cat
}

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
	ok := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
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
