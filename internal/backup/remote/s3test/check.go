package s3test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// CheckStore tests an empty store against the contract of objstore.Store, and closes it.
func CheckStore(t *testing.T, store objstore.Store) {
	defer store.Close()
	ctx := t.Context()
	names := []string{"a-b", "a.c", "a/b/c", "a/b0", "a/c", "a0", "b/x"} // "/" sorts between "." and "0".
	for _, name := range append(names, names[0]) {
		if err := store.Put(ctx, name, []byte("0123456789")); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		off, length int
		want        string
	}{{0, 1, "0"}, {0, 99, "0123456789"}, {3, 4, "3456"}, {9, 5, "9"}, {10, 5, ""}, {50, 5, ""}} {
		p := make([]byte, c.length)
		if n, size, err := store.Get(ctx, "a/c", int64(c.off), p); err != nil || size != 10 || string(p[:n]) != c.want {
			t.Errorf("Get %+v: %q of %d, %v", c, p[:n], size, err)
		}
	}
	checkListings := func() {
		for _, prefix := range []string{"", "a", "a/", "a/b", "c/"} {
			for _, after := range []string{"", "a.c", "a/b/c", "a/b/~", "a/~", "z"} {
				var got []string
				err := store.List(ctx, prefix, after, func(o objstore.Object) bool {
					got = append(got, o.Name)
					if o.Size != 10 || o.Modified.IsZero() {
						t.Errorf("listed %+v", o)
					}
					return len(got) < 6
				})
				want := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n <= after || !strings.HasPrefix(n, prefix) })
				want = want[:min(len(want), 6)]
				if err != nil || !slices.Equal(got, want) {
					t.Errorf("List %q after %q: %v, %v; want %v", prefix, after, got, err, want)
				}
			}
		}
	}
	checkListings()
	if err := errors.Join(store.Delete(ctx, "a/b/c"), store.Delete(ctx, "a/b/c"), store.Delete(ctx, "never/was")); err != nil {
		t.Error(err)
	}
	names = slices.Delete(names, 2, 3)
	checkListings()
	if _, _, err := store.Get(ctx, "a/b/c", 0, make([]byte, 1)); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("Get of a deleted object: %v", err)
	}
	for _, name := range []string{"", "/a", "a//b", "../a", "a/", "a b", `a\b`} {
		if err := store.Put(ctx, name, nil); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("Put %q: %v", name, err)
		}
	}
}

// CheckRefusals tests that each request fails with the right kind of error, and without showing
// credentials, when the configuration is wrong or a fault lasts.
func CheckRefusals(t *testing.T, s *Server) {
	proxy := NewProxy(t, s)
	for _, c := range []struct {
		fault  Fault
		change func(*objstore.Config)
		want   error
	}{
		{None, func(c *objstore.Config) { c.Credentials.SecretKey = randomHex(32) }, atoll.ErrDenied},
		{None, func(c *objstore.Config) { c.Credentials.AccessKey = "GK" + randomHex(12) }, atoll.ErrDenied},
		{None, func(c *objstore.Config) { c.Address = strings.Replace(c.Address, "http:", "https:", 1) }, atoll.ErrInvalid},
		{Deny, nil, atoll.ErrDenied},
		{Throttle, nil, atoll.ErrUnavailable},
		{InternalError, nil, atoll.ErrUnavailable},
		{DropResponse, nil, atoll.ErrUnreachable},
		{WebPage, nil, nil},
	} {
		config := proxy.Config(t)
		config.Attempts = 3
		if c.change != nil {
			c.change(&config)
		}
		proxy.SetFaults(func(*http.Request) Fault { return c.fault })
		for op, err := range tryAll(t, config) {
			text := fmt.Sprint(err)
			wrongKind := errors.Is(err, atoll.ErrNotExist) || c.want != nil && !errors.Is(err, c.want)
			leaks := strings.Contains(text, config.Credentials.AccessKey) || strings.Contains(text, config.Credentials.SecretKey)
			if err == nil || wrongKind || leaks {
				t.Errorf("%s with fault %d: %v, want %v", op, c.fault, err, c.want)
			}
		}
	}
	config := s.Config(t)
	config.Address = s.Endpoint + "/no-such-bucket"
	// A missing bucket is no missing object.
	if err := tryAll(t, config)["list"]; err == nil || errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("list of a missing bucket: %v", err)
	}
}

func tryAll(t *testing.T, c objstore.Config) map[string]error {
	store, err := objstore.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	_, _, err = store.Get(t.Context(), "x", 0, make([]byte, 1))
	return map[string]error{
		"get":    err,
		"list":   store.List(t.Context(), "", "", func(objstore.Object) bool { return true }),
		"put":    store.Put(t.Context(), "x", []byte("x")),
		"delete": store.Delete(t.Context(), "x"),
	}
}
