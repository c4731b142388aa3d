package signon_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestBadTokensAreRefused(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		for _, bad := range []struct {
			faults
			want string
		}{
			{faults{forged: true}, "signature"},
			{faults{algorithm: "none"}, `algorithm "none"`},
			{faults{algorithm: "HS256"}, `algorithm "HS256"`},
			{faults{noIDToken: true}, "it is missing"},
			{faults{claims: object{"iss": c.provider.issuer + "other"}}, "different provider"},
			{faults{claims: object{"aud": "wiki"}}, "audience"},
			{faults{claims: object{"aud": []string{clientID, "wiki"}}}, "another client"},
			{faults{claims: object{"azp": "wiki"}}, "another client"},
			{faults{claims: object{"azp": []string{clientID}}}, "another client"},
			{faults{claims: object{"nonce": "other"}}, "another sign-in"},
			{faults{claims: object{"nonce": nil}}, "another sign-in"},
			{faults{claims: object{"sub": ""}}, "subject"},
			{faults{claims: object{"sub": strings.Repeat("s", 256)}}, "subject"},
			{faults{claims: object{"exp": 1}}, "expired"},
			{faults{claims: object{"nbf": time.Now().Add(time.Hour).Unix()}}, "not before"},
			{faults{skew: -4 * time.Minute}, "ago, or a clock is wrong"},
			{faults{skew: 4 * time.Minute}, "ahead, so a clock is wrong"},
		} {
			c.provider.inject(bad.faults)
			wantRefusal(t, errorOf(c.trySignIn("alice")), atoll.ErrDenied, bad.want)
		}
		c.provider.inject(faults{bareIDToken: true, userInfo: object{"sub": "bob"}})
		wantRefusal(t, errorOf(c.trySignIn("alice")), atoll.ErrUnavailable, "another person")
		if u := c.user("alice"); u != nil {
			t.Fatalf("a refused sign-in has created %v", u)
		}
		eventually(t, "a refusal is an event", func() bool { return strings.Contains(c.events(), "sign-in refused") })

		for _, good := range []faults{
			{skew: 90 * time.Second}, {skew: -90 * time.Second}, {bareIDToken: true},
			{claims: object{"aud": []string{clientID, "wiki"}, "azp": clientID}},
			{metadata: object{"token_endpoint_auth_methods_supported": []string{"client_secret_post"}}},
		} {
			c.provider.inject(good)
			clienttest.NoError(t, works(t, c.as(c.signIn("alice"))))
		}
	})
}

func TestRotatedKeys(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		alice := c.as(c.signIn("alice"))
		signWithOld := c.provider.rotateKey()
		c.provider.put("alice", "alice", "ops")
		eventually(t, "a check succeeds with the new key", func() bool { return c.user("alice").Admin })
		clienttest.NoError(t, works(t, alice))
		c.signIn("alice")

		flow, err := c.anonymous().BeginSignIn(t.Context(), api.SignInStart{})
		clienttest.NoError(t, err)
		token := signWithOld(c.provider.idClaims("alice", queryOf(t, flow.URL).Get("nonce")))
		c.provider.inject(faults{at: "token", answer: func(w http.ResponseWriter, _ *http.Request) {
			reply(w, http.StatusOK, object{"access_token": "access-alice", "id_token": token})
		}})
		wantRefusal(t, errorOf(c.anonymous().FinishSignIn(t.Context(), c.provider.authorize(t, flow, "alice"))), atoll.ErrDenied, "signature")
	})
}

func TestAnAnswerServesOnlyItsFlow(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		finish := func(a api.SignInAnswer) error { return errorOf(c.anonymous().FinishSignIn(t.Context(), a)) }
		mine, other := c.authorize("alice"), c.authorize("alice")
		wantRefusal(t, finish(api.SignInAnswer{Flow: mine.Flow, State: other.State, Code: other.Code}), atoll.ErrDenied, "belongs to another sign-in")
		wantRefusal(t, finish(api.SignInAnswer{State: other.State, Code: other.Code}), atoll.ErrDenied, "belongs to another sign-in")
		wantRefusal(t, finish(api.SignInAnswer{Flow: mine.Flow, State: mine.State, Code: other.Code}), atoll.ErrDenied, "invalid_grant")
		c.provider.inject(faults{ignoresPKCE: true})
		wantRefusal(t, finish(api.SignInAnswer{Flow: mine.Flow, State: mine.State, Code: c.authorize("alice").Code}), atoll.ErrDenied, "ID token")
		clienttest.NoError(t, finish(mine))
		wantRefusal(t, finish(mine), atoll.ErrDenied, "invalid_grant")

		wantRefusal(t, errorOf(c.anonymous().BeginSignIn(t.Context(), api.SignInStart{Origin: "http://127.0.0.1:1"})), atoll.ErrInvalid, "not set up for the address")
		if resp, _ := c.send("POST", "/console/sso/begin", "{}", "Sec-Fetch-Site", "cross-site"); resp.StatusCode != http.StatusForbidden {
			t.Errorf("another site's page begins a sign-in: %s", resp.Status)
		}
		for state, want := range map[string]string{
			"console-x":      "/#sso?code=c&state=console-x",
			"4711-x":         "http://127.0.0.1:4711/atoll-login?code=c&state=4711-x",
			"1@other.test-x": "/#sso?code=c&state=1%40other.test-x",
		} {
			if resp, _ := c.send("GET", api.SignOnCallbackPath+"?code=c&more=1&state="+state, ""); resp.Header.Get("Location") != want {
				t.Errorf("the state %q leads to %q, want %q", state, resp.Header.Get("Location"), want)
			}
		}

		pending, next := c.authorize("alice"), startMockProvider(t)
		c.settings.Issuer = next.issuer
		clienttest.NoError(t, c.set(clientSecret))
		wantRefusal(t, finish(pending), atoll.ErrDenied, "this answer belongs to another sign-in")
	})
}

func TestSignInEndsElsewhere(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		second := servertest.Join(t, c.server, "--redis", "none")
		login, err := c.dial(second, api.Credential{}).FinishSignIn(t.Context(), c.authorize("alice"))
		clienttest.NoError(t, err)
		clienttest.NoError(t, works(t, c.as(login)))
		clienttest.Stop(t, second)

		pending := c.authorize("alice")
		c.restart(server.Options{})
		succeeds(t)(c.anonymous().FinishSignIn(t.Context(), pending))
		c.provider.awaitRefreshes(t, 2)
		clienttest.NoError(t, works(t, c.as(login)))
	})
}

func TestGroupsDecideTheRole(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		for want, groups := range map[string][]string{"administrator": {"audit", "ops", "staff"}, "user": {"staff", "audit"}, "viewer": {"other", "audit"}} {
			c.provider.put(want, want, groups...)
			login := c.signIn(want)
			creates := errorOf(c.as(login).Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "of-" + want, SizeBytes: 1 << 20}))
			administers := errorOf(c.as(login).SignOn.GetIdentityProvider(t.Context(), &atollv1.GetIdentityProviderRequest{}))
			if login.Role != want || (creates == nil) != (want != "viewer") || (administers == nil) != (want == "administrator") {
				t.Errorf("%v gives the role %s, which creates: %v; administers: %v", groups, login.Role, creates, administers)
			}
		}
		c.provider.put("guest", "guest", "Ops", "staff2", "")
		wantRefusal(t, errorOf(c.trySignIn("guest")), atoll.ErrDenied, `the claim "groups" has ["Ops" "staff2" ""]`)

		c.settings.Users = []string{"staff", "guest@example.com"}
		for i, one := range []struct {
			claim    string
			claims   object
			admitted bool
		}{
			{"groups", object{"groups": "staff"}, true},
			{"groups", object{"groups": []any{1, []string{"staff"}, object{"staff": true}}}, false},
			{"realm_access.roles", object{"realm_access": object{"roles": []string{"staff"}}}, true},
			{"realm_access.roles", object{"realm_access": "staff"}, false},
			{"example.com/groups", object{"example.com/groups": []string{"staff"}}, true},
			{"email", object{"email": "guest@example.com", "email_verified": true}, true},
			{"email", object{"email": "guest@example.com", "email_verified": false}, false},
		} {
			c.settings.GroupsClaim = one.claim
			clienttest.NoError(t, c.set(""))
			name := fmt.Sprint("guest", i)
			c.provider.put(name, name)
			c.provider.inject(faults{claims: one.claims})
			if _, err := c.trySignIn(name); (err == nil) != one.admitted || (c.user(name) != nil) != one.admitted {
				t.Errorf("the claim %s of %v: %v", one.claim, one.claims, err)
			}
		}
	})
}

func TestNoAccountIsTakenOver(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		ctx := t.Context()
		succeeds(t)(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "local", Password: "word"}))
		succeeds(t)(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "open"}))
		clienttest.CreateVolume(t, c.server, "disk", "")
		c.provider.put("gone", "gone", "staff")
		succeeds(t)(c.as(c.signIn("gone")).Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "left", SizeBytes: 1 << 20}))
		succeeds(t)(c.root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "gone"}))
		c.signIn("alice")
		for name, want := range map[string]string{
			"root": "another user", "local": "another user", "open": "another user", "alice": "another user", "Root": "another user", "ALICE": "another user", "gone": "former user", "disk": "a medium",
			"default": "reserved", "db0": "reserved", "a:b": "reserved", "a/b": "too long, or has", "a\nb": "too long, or has", "": "no claim",
		} {
			c.provider.put("newcomer", name, "ops")
			wantRefusal(t, errorOf(c.trySignIn("newcomer")), atoll.ErrDenied, want)
		}
		if c.user("local").SignOn != nil || c.user("alice").Admin {
			t.Errorf("refused sign-ins have changed %v and %v", c.user("local"), c.user("alice"))
		}
		c.provider.put("alice", "local", "staff")
		if got := c.signIn("alice").User; got != "alice" {
			t.Errorf("after a new name at the provider, alice is %q", got)
		}
		c.provider.put("newcomer", "new@example.com", "staff")
		clienttest.NoError(t, works(t, c.as(c.signIn("newcomer"))))
		wantRefusal(t, errorOf(c.root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "alice", Password: new("word")})), atoll.ErrInvalid, "identity provider")

		c.settings.NameClaim = "email"
		clienttest.NoError(t, c.set(""))
		c.provider.put("mailer", "mailer", "staff")
		c.provider.inject(faults{claims: object{"email": "ceo@example.com"}})
		wantRefusal(t, errorOf(c.trySignIn("mailer")), atoll.ErrDenied, "not verified")
		c.provider.inject(faults{claims: object{"email": "ceo@example.com", "email_verified": true}})
		wantText(t, c.signIn("mailer").User, "ceo@example.com")

		c.provider, c.settings.NameClaim = startMockProvider(t), ""
		c.settings.Issuer = c.provider.issuer
		clienttest.NoError(t, c.set(clientSecret))
		c.provider.put("alice", "alice", "staff")
		wantRefusal(t, errorOf(c.trySignIn("alice")), atoll.ErrDenied, "another user")
		eventually(t, "the former provider's user is suspended", func() bool { return strings.Contains(c.suspended("alice"), "replaced") })
		if n := c.provider.countRefreshes(); n > 0 {
			t.Errorf("the new provider has got %d refresh tokens of the former", n)
		}
	})
}

func TestBrokenProvider(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		elsewhere := startMockProvider(t)
		elsewhere.inject(faults{answer: func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") }})
		for _, bad := range []struct {
			faults
			want string
		}{
			{failsAt("configuration", http.StatusBadGateway), "status 502"},
			{failsAt("token", http.StatusServiceUnavailable), "status 503"},
			{hangsAt("configuration"), "does not answer within 10s"},
			{hangsAt("token"), "does not answer within 10s"},
			{faults{at: "token", answer: http.RedirectHandler(elsewhere.issuer+"token", http.StatusTemporaryRedirect).ServeHTTP}, "status 307"},
			{faults{metadata: object{"token_endpoint": "ftp" + strings.TrimPrefix(elsewhere.issuer, "http")}}, "is not https"},
			{faults{metadata: object{"padding": strings.Repeat("x", 1<<20)}}, "too large"},
		} {
			c.provider.inject(faults{})
			answer := c.authorize("alice")
			c.provider.inject(bad.faults)
			_, err := c.anonymous().FinishSignIn(t.Context(), answer)
			if wantRefusal(t, err, atoll.ErrUnavailable, bad.want); strings.Contains(fmt.Sprint(err), "internal page") {
				t.Errorf("anybody reads the provider's page: %v", err)
			}
		}
		clienttest.NoError(t, c.set("")) // New settings drop the cached metadata.
		c.provider.inject(faults{metadata: object{"authorization_endpoint": "javascript:void(0)"}})
		wantRefusal(t, errorOf(c.anonymous().BeginSignIn(t.Context(), api.SignInStart{})), atoll.ErrInvalid, "no https URL")

		succeeds(t)(c.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "local", Password: "word"}))
		c.provider.inject(hangsAt(""))
		results := make(chan error)
		for range 17 {
			client := c.anonymous()
			go func() { results <- errorOf(client.BeginSignIn(t.Context(), api.SignInStart{})) }()
		}
		if err := <-results; !errors.Is(err, atoll.ErrBusy) && virtualtest.Active() {
			t.Errorf("a sign-in beyond the limit: %v", err)
		}
		within(t, time.Second, "a local login", func() bool {
			resp, _ := c.send("POST", "/console/login", `{"user": "local", "password": "word"}`)
			return resp.StatusCode == http.StatusOK
		})
		for range 16 {
			<-results
		}
		wantText(t, c.doctor(), "ok: cluster is healthy", "fail: single sign-on does not work: the identity provider does not answer")
	})
}

func TestOneHostDoesNotLoadTheProvider(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		answer := c.authorize("alice")
		c.provider.inject(failsAt("", http.StatusBadGateway))
		c.authorize("alice") // It needs no request.
		c.provider.inject(faults{})
		answer.Code = "wrong"
		began := time.Now()
		for range 5 {
			wantRefusal(t, errorOf(c.anonymous().FinishSignIn(t.Context(), answer)), atoll.ErrDenied, "invalid_grant")
		}
		if took := time.Since(began); took < time.Second {
			t.Errorf("five wrong codes took only %v", took)
		}
		c.signIn("alice")
	})
}
