package e2e_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"

	"github.com/atollstore/atoll/internal/api"
)

// The archives have users of these names, so keep them, their subjects and their groups. The provider has removed gus.
var signOnGroups = map[string]string{"olga": "ops", "uma": "staff", "vic": "audit", "gus": "staff"}

const (
	storedClientSecret = "the client's secret"
	subjectPrefix      = "subject-of-"
	refreshPrefix      = "refresh-for-"
)

// provider is an identity provider whose tokens hold all its state, so it accepts those in an archive.
// A code is a user's name and a nonce.
type provider struct {
	issuer    string
	key       ed25519.PrivateKey
	removed   sync.Map // It has the users whose refresh tokens are refused.
	refreshed sync.Map // It has the users whose refresh tokens it has accepted.
}

// startProvider listens at the issuer's address. Another run on this machine may have that address for a while.
func startProvider(t *testing.T, issuer string) *provider {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	p := &provider{issuer: issuer, key: private}
	p.removed.Store("gus", true)
	metadata := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: public, KeyID: "key", Algorithm: oidc.EdDSA}}, Algorithms: []string{oidc.EdDSA}}
	metadata.SetIssuer(issuer)
	mux := http.NewServeMux()
	mux.Handle("/", metadata)
	mux.HandleFunc("/token", p.token)
	mux.HandleFunc("/hook", func(http.ResponseWriter, *http.Request) {}) // It stands in for a webhook too.
	var l net.Listener
	eventually(t, issuer+" is free", func() bool {
		l, err = net.Listen("tcp", strings.TrimPrefix(issuer, "http://"))
		return err == nil
	})
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return p
}

func (p *provider) token(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	refuse := func(why string) {
		w.WriteHeader(http.StatusBadRequest)
		_ = json.NewEncoder(w).Encode(map[string]string{"error": why})
	}
	if _, secret, _ := r.BasicAuth(); secret != url.QueryEscape(storedClientSecret) {
		refuse("invalid_client")
		return
	}
	name, nonce, _ := strings.Cut(r.FormValue("code"), " ")
	token, refresh := strings.CutPrefix(r.FormValue("refresh_token"), refreshPrefix)
	if refresh {
		name = token
	}
	if _, removed := p.removed.Load(name); removed || signOnGroups[name] == "" {
		refuse("invalid_grant")
		return
	}
	if refresh {
		p.refreshed.Store(name, true)
	}
	claims, _ := json.Marshal(map[string]any{
		"iss": p.issuer, "aud": "atoll", "sub": subjectPrefix + name, "nonce": nonce, "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
		"preferred_username": name, "groups": []string{signOnGroups[name]},
	})
	_ = json.NewEncoder(w).Encode(map[string]string{
		"access_token": "access", "token_type": "Bearer", "refresh_token": refreshPrefix + name,
		"id_token": oidctest.SignIDToken(p.key, "key", oidc.EdDSA, string(claims)),
	})
}

// storedSignOn has the credentials of an archive's users of single sign-on. The archives have it as JSON, so keep the fields' names.
type storedSignOn struct {
	Issuer     string
	Volume     string    // It belongs to uma.
	Password   string    // Uma has got it by signing in from a terminal.
	Expires    time.Time // The password ends then, after the longest life that a login can have.
	Key        storedKey // It is uma's.
	RemovedKey storedKey // It is that of gus.
}

// signIn signs a user of the provider in, as "atoll login" does.
func (s *stored) signIn(name string) api.SignedIn {
	s.t.Helper()
	c, err := api.NewClient("http://"+s.api(), api.Credential{}, nil)
	must(s.t, err)
	defer c.Close()
	flow, err := c.BeginSignIn(s.t.Context(), api.SignInStart{})
	must(s.t, err)
	address, err := url.Parse(flow.URL)
	must(s.t, err)
	login, err := c.FinishSignIn(s.t.Context(), api.SignInAnswer{Flow: flow.Flow, State: flow.State, Code: name + " " + address.Query().Get("nonce")})
	must(s.t, err)
	return login
}

// fillSignOn stores a provider, a user of each role, and a suspended one.
func (s *stored) fillSignOn(p *provider) *storedSignOn {
	r := command(s.t, s.env, storedClientSecret+"\n", s.program, "sso", "set", "--server", s.socket(), "--issuer", p.issuer, "--client-id", "atoll",
		"--console-url", "http://"+s.api(), "--admins", "ops", "--users", "staff", "--viewers", "audit", "--recheck", "5s", "--login-life", "366d")
	if r.code != 0 {
		s.t.Fatal(r.err)
	}
	p.removed.Delete("gus")
	for _, name := range []string{"olga", "vic", "gus"} {
		s.signIn(name)
	}
	uma := s.signIn("uma")
	stored := &storedSignOn{
		Issuer: p.issuer, Volume: "uma/disk", Password: uma.Password, Expires: uma.Expires,
		Key: s.buckets.createKey("uma"), RemovedKey: s.buckets.createKey("gus"),
	}
	s.create(stored.Volume, "1M", "--owner", "uma")
	p.removed.Store("gus", true)
	eventually(s.t, "gus is suspended", func() bool { return s.signOnAccounts()["gus"].SignOn.Suspended != "" })
	return stored
}

type signOnAccountJSON struct {
	Name          string
	Admin, Viewer bool
	SignOn        struct{ Subject, Suspended string }
}

func (s *stored) signOnAccounts() map[string]signOnAccountJSON {
	s.t.Helper()
	var out struct{ Users []signOnAccountJSON }
	s.ask(&out, "user", "ls")
	accounts := map[string]signOnAccountJSON{}
	for _, u := range out.Users {
		accounts[u.Name] = u
	}
	return accounts
}

// verifySignOnAccounts checks that a restore has brought back each user, suspended and bound to the same person.
func (s *stored) verifySignOnAccounts() {
	s.t.Helper()
	accounts := s.signOnAccounts()
	for name := range signOnGroups {
		if u := accounts[name]; u.SignOn.Subject != subjectPrefix+name || u.SignOn.Suspended == "" {
			s.t.Errorf("%s is restored as %+v", name, u)
		}
	}
}

// verifySignOn checks that the stored client secret and refresh tokens work, and that the users have their roles and credentials.
func (s *stored) verifySignOn(stored *storedSignOn, p *provider) {
	s.t.Helper()
	for _, name := range []string{"olga", "uma", "vic"} {
		eventually(s.t, "the provider is asked about "+name, func() bool { _, asked := p.refreshed.Load(name); return asked })
	}
	accounts := s.signOnAccounts()
	for name, group := range signOnGroups {
		u := accounts[name]
		if u.SignOn.Subject != subjectPrefix+name || u.Admin != (group == "ops") || u.Viewer != (group == "audit") || (u.SignOn.Suspended != "") != (name == "gus") {
			s.t.Errorf("%s of the group %s is %+v", name, group, u)
		}
	}
	for password, valid := range map[string]bool{stored.Password: time.Now().Before(stored.Expires), s.signIn("uma").Password: true} {
		r := command(s.t, environ(s.dir, "ATOLL_PASSWORD="+password), "", s.program, "volume", "info", stored.Volume, "--user", "uma", "--server", s.api())
		if (r.code == 0) != valid {
			s.t.Errorf("uma's password (stored: %t, valid: %t): exit code %d: %s", password == stored.Password, valid, r.code, r.err)
		}
	}
	for key, valid := range map[storedKey]bool{stored.Key: true, stored.RemovedKey: false} {
		if _, err := s.buckets.client(key).ListBuckets(s.t.Context()); (err == nil) != valid {
			s.t.Errorf("the access key %s (valid: %t): %v", key.ID, valid, err)
		}
	}
}
