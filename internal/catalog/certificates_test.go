package catalog

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// Certificates are listed as they are issued; what was issued until a revocation is void,
// a server gets no new one and a user gets one that is later, and the servers' secrets go.
func TestCertificates(t *testing.T) {
	ctx := t.Context()
	m := kv.NewMemory(kv.MemoryOptions{})
	defer m.Close()
	c := openCatalog(t, m.Client("a"))
	defer c.Close()
	secret, err := c.Secret(ctx, "nbd")
	if err != nil {
		t.Fatal(err)
	}
	at := time.Now().Add(time.Minute).UTC().Truncate(time.Second) // by a clock that is ahead
	note := func(n Certificate) time.Time {
		t.Helper()
		n.Issued, n.Expires = at, at.Add(time.Hour)
		got, err := c.NoteCertificate(ctx, n)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	revoke := func(n Certificate) {
		t.Helper()
		if _, err := c.RevokeCertificate(ctx, n, at.Add(2*time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	one, alice := Certificate{Server: "1", Host: "host1"}, Certificate{User: "alice"}
	if got := note(one); !got.Equal(at) {
		t.Errorf("issued at %v, want %v", got, at)
	}
	note(alice)
	revoke(alice)
	if got := c.State().Certificates["user/alice"]; got.Valid() || got.Revoked.Before(at) || !got.Expires.Equal(at.Add(2*time.Hour)) {
		t.Errorf("revoked user: %+v", got)
	}
	if same, err := c.Secret(ctx, "nbd"); err != nil || !bytes.Equal(same, secret) {
		t.Errorf("a user's end changed the servers' secret: %v", err)
	}
	if got := note(alice); !got.After(at) {
		t.Errorf("the next certificate is of %v, revoked until %v", got, at)
	}
	if got := c.State().Certificates["user/alice"]; !got.Valid() {
		t.Errorf("user with a new one: %+v", got)
	}
	revoke(one)
	if got := c.State().Certificates["server/1"]; got.Valid() || got.Host != "host1" {
		t.Errorf("revoked server: %+v", got)
	}
	if _, err := c.NoteCertificate(ctx, one); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("another one for the server: %v", err)
	}
	if fresh, err := c.Secret(ctx, "nbd"); err != nil || bytes.Equal(fresh, secret) {
		t.Errorf("the secret that the server knew goes on: %v", err)
	}
}

// What has expired is forgotten, unless it was revoked.
func TestExpiredCertificates(t *testing.T) {
	m := kv.NewMemory(kv.MemoryOptions{})
	defer m.Close()
	c := openCatalog(t, m.Client("a"))
	defer c.Close()
	past := time.Now().Add(-2 * keepExpired)
	if _, err := c.RevokeCertificate(t.Context(), Certificate{User: "thief"}, past); err != nil {
		t.Fatal(err)
	}
	for _, n := range []Certificate{{User: "old", Expires: past}, {User: "new", Expires: time.Now().Add(time.Hour)}, {User: "third", Expires: past}} {
		if _, err := c.NoteCertificate(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}
	c.await(t.Context(), c.rev()+1)
	if got := c.State().Certificates; len(got) != 2 || got["user/thief"].Revoked.IsZero() || !got["user/new"].Expires.After(time.Now()) {
		t.Errorf("%+v", got)
	}
}

// One authority takes the place of another step by step, each when all servers are ready
// for it that could come back; with a leaked one go the secrets that servers share.
func TestAuthorities(t *testing.T) {
	ctx := t.Context()
	m := kv.NewMemory(kv.MemoryOptions{})
	defer m.Close()
	c := openCatalog(t, m.Client("a"))
	defer c.Close()
	at := time.Now()
	note := func(server, by, knows string) {
		t.Helper()
		if _, err := c.NoteCertificate(ctx, Certificate{Server: server, Issued: at, Expires: at.Add(time.Hour), By: by, Knows: knows}); err != nil {
			t.Fatal(err)
		}
	}
	step := func(now time.Time, waits ...string) (moved bool) {
		t.Helper()
		a := c.State().Authorities
		next, got := a.Step(c.State(), now)
		if !slices.Equal(got, waits) {
			t.Errorf("%+v waits for %v, want %v", a, got, waits)
		}
		if next == a {
			return false
		}
		if err := c.SetAuthorities(ctx, next); err != nil {
			t.Fatal(err)
		}
		return true
	}
	if step(at) {
		t.Error("something is to be done where nothing was begun")
	}
	note("1", "old", "")
	note("2", "old", "")
	note("gone", "old", "")
	if _, err := c.RevokeCertificate(ctx, Certificate{Server: "gone"}, at.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	secret, err := c.Secret(ctx, "nbd")
	if err != nil {
		t.Fatal(err)
	}
	begin := Authorities{Signing: Authority{Hash: "old"}, Next: Authority{Hash: "new"}, From: at.Add(time.Minute), Leaked: true}
	if err := c.SetAuthorities(ctx, begin); err != nil {
		t.Fatal(err)
	}
	if err := c.SetAuthorities(ctx, begin); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("set by one who knows an older one: %v", err)
	}
	late := at.Add(2 * time.Minute)
	note("1", "old", "new")
	if step(late, "2") {
		t.Error("one server does not know the new one")
	}
	note("2", "old", "new")
	if step(at) {
		t.Error("it is not time yet")
	}
	if !step(late) || c.State().Authorities.Signing.Hash != "new" {
		t.Fatalf("%+v", c.State().Authorities)
	}
	note("2", "new", "")
	if step(late, "1") {
		t.Error("one server shows a certificate of the old one")
	}
	if same, err := c.Secret(ctx, "nbd"); err != nil || !bytes.Equal(same, secret) {
		t.Errorf("the secret goes too early: %v", err)
	}
	note("1", "new", "")
	if !step(late) || len(c.State().Authorities.All()) != 1 || step(late) {
		t.Errorf("%+v", c.State().Authorities)
	}
	if fresh, err := c.Secret(ctx, "nbd"); err != nil || bytes.Equal(fresh, secret) {
		t.Errorf("the secret goes on: %v", err)
	}
}
