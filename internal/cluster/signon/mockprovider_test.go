package signon_test

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

const (
	clientID     = "atoll"
	clientSecret = "s3cr3t+of/the:client"
)

type object = map[string]any

// faults are the ways in which the mock departs from a good provider. The zero value has none.
type faults struct {
	claims    object        // These replace those of ID tokens.
	metadata  object        // These replace fields of the discovery document.
	userInfo  object        // These replace those of the UserInfo endpoint.
	algorithm string        // This is "none" or "HS256".
	forged    bool          // Tokens are signed with a key that is not published.
	skew      time.Duration // The provider's clock is ahead by this much.
	meanwhile func()        // This runs before each answer.
	// A request whose path ends with at goes to answer, if that is set.
	at     string
	answer http.HandlerFunc

	ignoresPKCE, noRefreshToken, noIDToken, bareIDToken bool
}

func failsAt(path string, status int) faults {
	return faults{at: path, answer: func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<html>internal page", status) }}
}

func hangsAt(path string) faults {
	return faults{at: path, answer: func(_ http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm() // The server notices a closed connection only after the body.
		<-r.Context().Done()
	}}
}

// mockProvider is an OpenID Connect provider that accepts each code and each refresh token once.
type mockProvider struct {
	issuer string
	server *http.Server

	mu            sync.Mutex
	faults        faults
	keyID         string
	key           ed25519.PrivateKey
	people        map[string]object     // The key is the subject.
	codes         map[string]url.Values // The values are those of the authorization request, and "sub".
	refreshTokens map[string]string     // The value is the subject.
	refreshes     int
}

func startMockProvider(t *testing.T) *mockProvider {
	l, err := virtualtest.Listen(clienttest.FreePort(t))
	clienttest.NoError(t, err)
	m := &mockProvider{issuer: "http://" + l.Addr().String() + "/realm/", people: map[string]object{}, codes: map[string]url.Values{}, refreshTokens: map[string]string{}}
	m.rotateKey()
	m.server = &http.Server{Handler: m}
	go func() { _ = m.server.Serve(l) }()
	t.Cleanup(func() { _ = m.server.Close() })
	return m
}

func (m *mockProvider) locked(fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn()
}

func (m *mockProvider) inject(f faults) { m.locked(func() { m.faults = f }) }

func (m *mockProvider) put(subject, name string, groups ...string) {
	m.locked(func() { m.people[subject] = object{"sub": subject, "preferred_username": name, "groups": groups} })
}

func (m *mockProvider) remove(subject string) { m.locked(func() { delete(m.people, subject) }) }

func (m *mockProvider) countRefreshes() (n int) {
	m.locked(func() { n = m.refreshes })
	return n
}

// awaitRefreshes waits for n more requests with a refresh token.
func (m *mockProvider) awaitRefreshes(t *testing.T, n int) {
	t.Helper()
	want := m.countRefreshes() + n
	eventually(t, "the leader asks the provider", func() bool { return m.countRefreshes() >= want })
}

func newKey() ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed([]byte(rand.Text() + rand.Text())[:ed25519.SeedSize])
}

// rotateKey withdraws the key, and returns a function that signs with it all the same.
func (m *mockProvider) rotateKey() (signWithOld func(object) string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id, key := m.keyID, m.key
	m.keyID, m.key = rand.Text(), newKey()
	return func(claims object) string { return sign(claims, "", id, key) }
}

var base64URL = base64.RawURLEncoding.EncodeToString

func sign(claims object, algorithm, keyID string, key ed25519.PrivateKey) string {
	if algorithm == "" {
		algorithm = "EdDSA"
	}
	header, _ := json.Marshal(object{"alg": algorithm, "kid": keyID})
	payload, _ := json.Marshal(claims)
	text := base64URL(header) + "." + base64URL(payload)
	switch algorithm {
	case "none":
		return text + "."
	case "HS256":
		mac := hmac.New(sha256.New, []byte(clientSecret))
		mac.Write([]byte(text))
		return text + "." + base64URL(mac.Sum(nil))
	}
	return text + "." + base64URL(ed25519.Sign(key, []byte(text)))
}

// authorize stands for a person who signs in at a flow's URL.
func (m *mockProvider) authorize(t *testing.T, flow api.SignInFlow, subject string) api.SignInAnswer {
	t.Helper()
	q, code := queryOf(t, flow.URL), rand.Text()
	if !strings.HasPrefix(flow.URL, m.issuer+"auth?") || q.Get("client_id") != clientID || q.Get("response_type") != "code" ||
		q.Get("code_challenge_method") != "S256" || q.Get("nonce") == "" || q.Get("max_age") == "" || q.Get("scope") != "openid profile email offline_access" || q.Get("prompt") != "consent" {
		t.Fatalf("authorization request %s", flow.URL)
	}
	q.Set("sub", subject)
	m.locked(func() { m.codes[code] = q })
	return api.SignInAnswer{Flow: flow.Flow, State: q.Get("state"), Code: code}
}

func merged(base, changes object) object {
	out := object{}
	maps.Copy(out, base)
	maps.Copy(out, changes)
	return out
}

func reply(w http.ResponseWriter, status int, body object) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}

func (m *mockProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var f faults
	if m.locked(func() { f = m.faults }); f.answer != nil && strings.HasSuffix(r.URL.Path, f.at) {
		f.answer(w, r)
		return
	}
	if f.meanwhile != nil {
		f.meanwhile()
	}
	_ = r.ParseForm()
	w.Header().Set("Date", time.Now().Add(f.skew).UTC().Format(http.TimeFormat))
	status, body := http.StatusOK, object{}
	m.locked(func() {
		switch strings.TrimPrefix(r.URL.Path, "/realm/") {
		case ".well-known/openid-configuration":
			body = merged(object{
				"issuer": m.issuer, "authorization_endpoint": m.issuer + "auth", "token_endpoint": m.issuer + "token", "jwks_uri": m.issuer + "keys",
				"userinfo_endpoint": m.issuer + "userinfo", "id_token_signing_alg_values_supported": []string{"EdDSA", "HS256", "none"},
				"code_challenge_methods_supported": []string{"S256"},
			}, f.metadata)
		case "keys":
			body["keys"] = []object{{"kty": "OKP", "crv": "Ed25519", "kid": m.keyID, "x": base64URL(m.key[ed25519.SeedSize:])}}
		case "userinfo":
			body = merged(m.people[strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer access-")], f.userInfo)
		case "token":
			status, body = m.token(r)
		default:
			status = http.StatusNotFound
		}
	})
	reply(w, status, body)
}

// token answers a request at the token endpoint. The caller holds the lock.
func (m *mockProvider) token(r *http.Request) (int, object) {
	f := m.faults
	id, secret, _ := r.BasicAuth()
	secret, _ = url.QueryUnescape(secret)
	if f.metadata["token_endpoint_auth_methods_supported"] != nil {
		id, secret = r.PostForm.Get("client_id"), r.PostForm.Get("client_secret")
	}
	if id != clientID || secret != clientSecret {
		return http.StatusUnauthorized, object{"error": "invalid_client", "error_description": "wrong secret " + secret}
	}
	var subject, nonce string
	if token := r.PostForm.Get("refresh_token"); token != "" {
		subject = m.refreshTokens[token]
		delete(m.refreshTokens, token)
		m.refreshes++
	} else {
		q, challenge := m.codes[r.PostForm.Get("code")], sha256.Sum256([]byte(r.PostForm.Get("code_verifier")))
		delete(m.codes, r.PostForm.Get("code"))
		if q.Get("redirect_uri") == r.PostForm.Get("redirect_uri") && (f.ignoresPKCE || q.Get("code_challenge") == base64URL(challenge[:])) {
			subject, nonce = q.Get("sub"), q.Get("nonce")
		}
	}
	if m.people[subject] == nil {
		return http.StatusBadRequest, object{"error": "invalid_grant"}
	}
	body := object{"access_token": "access-" + subject, "token_type": "Bearer"}
	if !f.noRefreshToken {
		token := "refresh-" + rand.Text()
		body["refresh_token"], m.refreshTokens[token] = token, subject
	}
	claims, key := m.idClaims(subject, nonce), m.key
	if !f.bareIDToken {
		claims = merged(m.people[subject], claims)
	}
	if f.forged {
		key = newKey()
	}
	if !f.noIDToken {
		body["id_token"] = sign(merged(claims, f.claims), f.algorithm, m.keyID, key)
	}
	return http.StatusOK, body
}

func (m *mockProvider) idClaims(subject, nonce string) object {
	now := time.Now().Add(m.faults.skew)
	return object{"iss": m.issuer, "aud": clientID, "sub": subject, "nonce": nonce, "iat": now.Unix(), "exp": now.Add(time.Minute).Unix()}
}
