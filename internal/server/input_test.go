package server

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestOrdinaryInput(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testOrdinaryInput)
}

func testOrdinaryInput(t *testing.T) {
	const site = "https://app.example"
	cfg := testConfig(t, testDir(t), "--webdav-origins", site)
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, Options{})
	clienttest.CreateUsers(t, s)
	ctx, root := t.Context(), client(t, s)
	succeeds(t)(root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs", Owner: "alice"}))

	t.Run("user names", func(t *testing.T) {
		for name, instead := range map[string]string{"a:b": `"a.b"`, "default": `"app"`, "eve ": `"eve"`} {
			if _, err := root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: name}); !errors.Is(err, atoll.ErrInvalid) || !strings.Contains(api.Hint(err), instead) {
				t.Errorf("%q: %v; %s", name, err, api.Hint(err))
			}
		}
	})
	t.Run("an e-mail address as a user's name", func(t *testing.T) {
		const eve = "eve@example.com"
		succeeds(t)(root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: eve, Password: "e"}))
		for _, name := range []string{"eve_at_example.com", "@eve", "eve@", "a@@b", "a@b@c", "a_at_b@c"} {
			if _, err := root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: name}); !errors.Is(err, atoll.ErrInvalid) {
				t.Errorf("%q: %v", name, err)
			}
		}
		_, err := loginAt(t, s, "bob", "b").Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "eve_at_example.com/db0", Kind: "db"})
		clienttest.WantError(t, err, atoll.ErrDenied)
		redis := clienttest.DialRedis(t, s)
		redis.Want("+OK", "AUTH "+eve+" e")
		redis.Want("+OK", "SET a 1")
		v, err := loginAt(t, s, eve, "e").Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "eve_at_example.com/db0"})
		if err != nil || v.Owner != eve {
			t.Errorf("her database: %v, %v", v, err)
		}
		succeeds(t)(root.Users.CertifyUser(ctx, &atollv1.CertifyUserRequest{Name: eve}))
	})
	t.Run("a refusal names the kind", func(t *testing.T) {
		_, err := loginAt(t, s, "bob", "b").Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "photos"})
		if err == nil || !strings.Contains(err.Error(), `file system "photos" belongs`) {
			t.Error(err)
		}
	})
	t.Run("MKCOL outside of file systems", func(t *testing.T) {
		for _, path := range []string{"/fs/new", "/fs/new/", "/fs/new/sub"} {
			if code, text := clienttest.Send(t, s, "alice", "MKCOL", path, ""); code != http.StatusForbidden || !strings.Contains(text, "atoll fs create") {
				t.Errorf("%s: %d %s", path, code, text)
			}
		}
	})
	t.Run("pages of other sites", func(t *testing.T) {
		for _, c := range []struct {
			user, method, origin string
			code                 int
			readable             bool
		}{
			{"", "OPTIONS", site, 204, true}, {"", "OPTIONS", "https://other.example", 401, false},
			{"alice", "PUT", site, 201, true}, {"alice", "PUT", "https://other.example", 403, false},
			{"", "GET", site, 401, true}, {"bob", "GET", site, 403, true},
		} {
			r, err := http.NewRequestWithContext(ctx, c.method, "http://"+s.APIAddr()+"/fs/photos/a", nil)
			noError(t, err)
			r.Header = http.Header{"Origin": {c.origin}, "Sec-Fetch-Site": {"cross-site"}, "Access-Control-Request-Method": {"PUT"}}
			if c.user != "" {
				r.SetBasicAuth(c.user, c.user[:1])
			}
			resp, err := (&http.Transport{DialContext: virtualtest.DialContext, DisableKeepAlives: true}).RoundTrip(r)
			noError(t, err)
			resp.Body.Close()
			h := resp.Header
			if resp.StatusCode != c.code || (h.Get("Access-Control-Allow-Origin") == c.origin) != c.readable || h.Get("Access-Control-Allow-Credentials") != "" {
				t.Errorf("%+v: %d %v", c, resp.StatusCode, h)
			}
		}
	})
	t.Run("functions of a version", func(t *testing.T) {
		r := clienttest.DialRedis(t, s)
		r.Want("+OK", "SET k v")
		clienttest.CreateVersion(t, root, "v1", "db0")
		r.Want("+OK", "SELECT db0@v1")
		r.Want("*0", "FUNCTION LIST")
		r.Want("-READONLY You can't write against a version; SELECT the database itself", "FUNCTION FLUSH")
		r.Want("+OK", "SELECT 9") // This database does not exist.
		r.Want("*0", "FUNCTION LIST")
	})
}
