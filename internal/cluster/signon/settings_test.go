package signon_test

import (
	"bytes"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
)

func TestBadSettingsAreRefused(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		type settings = atollv1.IdentityProvider
		good := c.settings
		for want, change := range map[string]func(*settings){
			"needs an issuer":          func(s *settings) { s.ConsoleUrls = nil },
			"nobody could sign in":     func(s *settings) { s.Admins, s.Users, s.Viewers = nil, nil, nil },
			"must begin with https://": func(s *settings) { s.ConsoleUrls = []string{"http://storage.test"} },
			"must have no path":        func(s *settings) { s.ConsoleUrls = []string{"https://storage.test/console"} },
			"without a login":          func(s *settings) { s.Issuer += "?realm=1" },
			"a recheck of at least":    func(s *settings) { s.Recheck = durationpb.New(-time.Hour) },
			"a grace period":           func(s *settings) { s.Recheck = durationpb.New(time.Hour) },
			"certificates in PEM":      func(s *settings) { s.Ca = "text" },
			"the limit is 64":          func(s *settings) { s.Users = slices.Repeat(s.Users, 65) },
			"want 1 to 1024 bytes":     func(s *settings) { s.Admins = []string{""} },
			"calls itself":             func(s *settings) { s.Issuer = strings.TrimSuffix(s.Issuer, "/") },
			"refuses the client ID":    func(s *settings) { s.ClientId = "wiki" },
		} {
			c.settings = proto.CloneOf(good)
			change(c.settings)
			wantRefusal(t, c.set(clientSecret), atoll.ErrInvalid, want)
		}
		c.settings = good
		c.provider.inject(faults{metadata: object{"id_token_signing_alg_values_supported": []string{"HS256"}}})
		wantRefusal(t, c.set(clientSecret), atoll.ErrInvalid, "no public key")
		c.provider.inject(faults{metadata: object{"code_challenge_methods_supported": nil}})
		wantText(t, c.doctor(), "ok: the identity provider", "does not announce PKCE")
		c.signIn("alice")

		c.provider.inject(failsAt("", http.StatusBadGateway))
		wantRefusal(t, c.set(clientSecret), atoll.ErrUnavailable, "status 502")
		c.settings.Grace = durationpb.New(time.Hour)
		clienttest.NoError(t, c.set("")) // An outage is when an administrator needs this.
	})
}

func TestSecretIsNeverShown(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		ctx := t.Context()
		login := c.signIn("alice")
		alice := c.as(login)
		clienttest.WantError(t, errorOf(alice.SignOn.GetIdentityProvider(ctx, &atollv1.GetIdentityProviderRequest{})), atoll.ErrDenied)
		clienttest.WantError(t, errorOf(alice.SignOn.RemoveIdentityProvider(ctx, &atollv1.RemoveIdentityProviderRequest{})), atoll.ErrDenied)
		clienttest.WantError(t, errorOf(alice.SignOn.SetIdentityProvider(ctx, &atollv1.SetIdentityProviderRequest{Provider: c.settings, ClientSecret: clientSecret})), atoll.ErrDenied)

		refusal := c.set(clientSecret + "2") // The mock repeats a wrong secret in its error.
		wantRefusal(t, refusal, atoll.ErrInvalid, "wrong secret")
		c.settings.Issuer = startMockProvider(t).issuer
		wantRefusal(t, c.set(""), atoll.ErrInvalid, "needs the client secret")
		eventually(t, "the events are written", func() bool { return strings.Contains(c.events(), "alice: signed in from a terminal") })

		settings, err := c.root.SignOn.GetIdentityProvider(ctx, &atollv1.GetIdentityProviderRequest{})
		clienttest.NoError(t, err)
		config, err := c.server.Control().Cluster.GetConfig(ctx, nil)
		clienttest.NoError(t, err)
		shown := fmt.Sprint(settings, config, refusal, c.doctor(), c.events(), c.user("alice"))
		wantText(t, shown, "/console/sso/callback", "ok: the identity provider", `admits by the claim "groups"`, "grace 30s")
		for _, secret := range []string{clientSecret, login.Password, "refresh-"} {
			if strings.Contains(shown, secret) {
				t.Errorf("%q is shown:\n%s", secret, shown)
			}
		}

		var file bytes.Buffer
		clienttest.NoError(t, c.server.Membership().WriteBackup(ctx, &file))
		backup, err := catalog.ReadBackup(&file)
		clienttest.NoError(t, err)
		var saved string
		for _, k := range backup.Keys {
			saved += string(k.Value)
		}
		wantText(t, saved, `"subject":"alice"`, c.provider.issuer)
		for _, secret := range []string{clientSecret, base64.StdEncoding.EncodeToString([]byte(clientSecret)), login.Password} {
			if strings.Contains(saved, secret) {
				t.Errorf("the backup has %q", secret)
			}
		}
	})
}

func TestProviderWithItsOwnCA(t *testing.T) {
	t.Parallel()
	m := startMockProvider(t)
	secure := httptest.NewUnstartedServer(m)
	secure.Config.ErrorLog = log.New(t.Output(), "", 0)
	secure.StartTLS()
	defer secure.Close()
	m.locked(func() { m.issuer = secure.URL + "/realm/" })
	m.put("alice", "alice", "staff")
	c := &cluster{t: t, provider: m, server: servertest.New(t, "--redis", "none")}
	c.root = clienttest.API(t, c.server)
	c.settings = &atollv1.IdentityProvider{Issuer: m.issuer, ClientId: clientID, ConsoleUrls: []string{"HTTPS://localhost:443/"}, Users: []string{"staff"}}
	wantRefusal(t, c.set(clientSecret), atoll.ErrUnavailable, "certificate")
	c.settings.Ca = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}))
	clienttest.NoError(t, c.set(clientSecret))
	answer := c.authorize("alice")
	wantText(t, answer.Flow+"\n", " https://localhost\n")
	succeeds(t)(c.anonymous().FinishSignIn(t.Context(), answer))

	m.inject(faults{metadata: object{"jwks_uri": "http://" + c.server.APIAddr() + "/"}})
	wantRefusal(t, c.set(clientSecret), atoll.ErrUnavailable, "http is not https")
}

func TestSecretFollowsTheClusterKey(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		keys := filepath.Join(clienttest.Dir(t), "keys")
		c.config = servertest.Config(t, c.config.Data, "--listen", c.server.APIAddr(), "--redis", "none", "--key-file", clienttest.WriteKeys(t, keys, "old"))
		c.restart(server.Options{})
		eventually(t, "the secret is unreadable without the key", func() bool {
			cat := c.server.Env().Catalog
			return errorOf(cat.ClientSecret(t.Context(), cat.State().Overrides.Provider, crypt.NewKeyring())) != nil
		})
		c.signIn("alice")
		clienttest.WriteKeys(t, keys, "new", "old")
		if r, err := c.root.Keys.RotateKey(t.Context(), &atollv1.RotateKeyRequest{}); err != nil || !r.Done {
			t.Fatalf("rotate: %v, %v", r, err)
		}
		clienttest.WriteKeys(t, keys, "new")
		c.restart(server.Options{})
		c.signIn("alice")
	})
}
