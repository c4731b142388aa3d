package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// userBackend has one user, who may look at entries.
type userBackend struct {
	fakeBackend
	password string // of alice; empty: she is gone
	saw      Caller
	away     bool // the catalog does not answer
}

// try makes a call with a credential.
func (c Credential) try(addr string) (*atollv1.Entry, error) {
	client, err := NewClient(addr, c, nil)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return client.Names.GetEntry(context.Background(), &atollv1.GetEntryRequest{})
}

func (b *userBackend) Login(_ context.Context, name, password string) (Caller, error) {
	if b.away {
		return Caller{}, fmt.Errorf("look up user %q: %w", name, atoll.ErrTimeout)
	}
	if name != "alice" || password != b.password {
		return Caller{}, fmt.Errorf("user %q or its password is wrong: %w", name, atoll.ErrDenied)
	}
	return Caller{Name: name}, nil
}

func (b *userBackend) Now(_ context.Context, name string) (Caller, string, error) {
	if b.away {
		return Caller{}, "", fmt.Errorf("look up user %q: %w", name, atoll.ErrTimeout)
	}
	if name == "root" {
		return Caller{Name: name, Root: true}, "hash", nil
	}
	if b.password == "" {
		return Caller{}, "", fmt.Errorf("user %q: %w", name, atoll.ErrNotExist)
	}
	return Caller{Name: name}, b.password, nil
}

func (b *userBackend) Healthy() error {
	if b.away {
		return fmt.Errorf("no quorum: %w", atoll.ErrUnavailable)
	}
	return nil
}

func (b *userBackend) Authorize(context.Context, Caller, any) error { return nil }

func (b *userBackend) Conceal(context.Context, Caller, any) error { return nil }

func (b *userBackend) GetEntry(ctx context.Context, _ *atollv1.GetEntryRequest) (*atollv1.Entry, error) {
	b.saw = CallerOf(ctx)
	return &atollv1.Entry{}, nil
}

func login(t *testing.T, base, body string) (status int, token string, cookies []*http.Cookie) {
	t.Helper()
	resp, err := http.Post(base+loginPath, "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var out struct{ Token string }
	if err := json.NewDecoder(resp.Body).Decode(&out); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, out.Token, resp.Cookies()
}

func TestLoginCodeReportsTLS(t *testing.T) {
	for _, useTLS := range []bool{false, true} {
		_, _, c := serve(t, &userBackend{}, Options{Token: "secret", TLS: useTLS})
		if code, err := c.ConsoleCode(t.Context()); err != nil || code.TLS != useTLS {
			t.Errorf("TLS is %t, want %t: %v", code.TLS, useTLS, err)
		}
	}
}

// A browser logs in by a code of root, once, or as a user; its token is good for calls
// until the user is gone or has another password, and its cookie for looking at files.
func TestConsole(t *testing.T) {
	b := &userBackend{password: "right"}
	files := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, CallerOf(r.Context()).Name) })
	tcp, unix, _ := serve(t, b, Options{Token: "secret", Console: http.NotFoundHandler(), Mounts: []Mount{{Path: "/fs/", Known: files}}})
	who := func(token string) (Caller, error) {
		b.saw = Caller{}
		c, err := NewClient(tcp.URL, Credential{Token: token}, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Names.GetEntry(t.Context(), &atollv1.GetEntryRequest{})
		return b.saw, err
	}

	local, err := NewClient(unix.URL, Credential{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	issued, err := local.ConsoleCode(t.Context())
	code, end := issued.Code, issued.Expires
	if err != nil || time.Until(end) > codeLife {
		t.Fatalf("code %q until %v: %v", code, end, err)
	}
	status, root, _ := login(t, tcp.URL, `{"code":"`+code+`"}`)
	if c, err := who(root); status != http.StatusOK || err != nil || !c.Root {
		t.Errorf("login by code: %d, then %+v, %v", status, c, err)
	}
	for _, body := range []string{`{"code":"` + code + `"}`, `{"code":"X"}`, `{"user":"alice","password":"wrong"}`, `{}`} {
		if status, token, _ := login(t, tcp.URL, body); status != http.StatusForbidden || token != "" {
			t.Errorf("%s: %d", body, status)
		}
	}

	status, token, cookies := login(t, tcp.URL, `{"user":"alice","password":"right"}`)
	if c, err := who(token); status != http.StatusOK || err != nil || c.Name != "alice" || c.Root {
		t.Fatalf("login by name: %d, then %+v, %v", status, c, err)
	}
	alice, err := NewClient(tcp.URL, Credential{Token: token}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer alice.Close()
	if _, err := alice.ConsoleCode(t.Context()); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("a user got a code of root's: %v", err)
	}
	if len(cookies) != 1 || cookies[0].Path != "/fs/" || !cookies[0].HttpOnly || cookies[0].SameSite != http.SameSiteStrictMode {
		t.Fatalf("cookies %v", cookies)
	}
	for _, test := range []struct {
		method, path string
		status       int
	}{{"GET", "/fs/x", 200}, {"PUT", "/fs/x", 401}, {"POST", "/atoll.v1.NamespaceService/GetEntry", 401}} {
		r := httptest.NewRequest(test.method, tcp.URL+test.path, nil)
		r.RequestURI = ""
		r.AddCookie(cookies[0])
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != test.status {
			t.Errorf("%s %s with the cookie: %d, want %d", test.method, test.path, resp.StatusCode, test.status)
		}
	}
	b.away = true // the catalog does not answer: that ends no session
	if _, err := (Credential{User: "alice", Password: "right"}).try(tcp.URL); !errors.Is(err, atoll.ErrUnreachable) ||
		!strings.HasPrefix(err.Error(), "no quorum, so the login") || !strings.Contains(Hint(err), "atoll status") {
		t.Errorf("log in while passwords cannot be looked up: %v", err)
	}
	b.away = false
	if err := logout(tcp.URL, token); err != nil {
		t.Fatal(err)
	}
	if _, err := who(token); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("after log out: %v", err)
	}
}

func logout(base, token string) error {
	r, err := http.NewRequest(http.MethodPost, base+logoutPath, nil)
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", bearer+token)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// Sessions end with the user, with the password, and with time; codes too.
func TestSessionsEnd(t *testing.T) {
	for name, change := range map[string]func(*userBackend, *time.Time){
		"user gone":    func(b *userBackend, _ *time.Time) { b.password = "" },
		"new password": func(b *userBackend, _ *time.Time) { b.password = "new" },
		"time":         func(_ *userBackend, now *time.Time) { *now = now.Add(sessionLife) },
	} {
		b, now := &userBackend{password: "right"}, time.Now()
		s := newSessions(b, b.Healthy)
		s.now = func() time.Time { return now }
		token, _, err := s.begin(t.Context(), "alice", nil)
		if err != nil {
			t.Fatal(err)
		}
		code, _ := s.newCode(nil)
		now = now.Add(lookAgain)
		if _, err := s.caller(t.Context(), token); err != nil {
			t.Errorf("%s: before: %v", name, err)
		}
		change(b, &now)
		now = now.Add(lookAgain + 1)
		if _, err := s.caller(t.Context(), token); !errors.Is(err, errSession) {
			t.Errorf("%s: %v", name, err)
		}
		now = now.Add(codeLife)
		if _, _, err := s.useCode(t.Context(), code); !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("old code: %v", err)
		}
	}
	s := newSessions(&userBackend{password: "right"}, nil)
	for range maxSessions + 10 {
		s.newCode(nil)
	}
	if len(s.code) != maxSessions {
		t.Errorf("%d codes are kept", len(s.code))
	}
}

// Without the catalog a session goes on and a code opens one, but a password opens none. Once the
// catalog is back, its records count again.
func TestSessionsWithoutQuorum(t *testing.T) {
	b, now := &userBackend{password: "right"}, time.Now()
	s := newSessions(b, b.Healthy)
	s.now = func() time.Time { return now }
	alice, _, err := s.begin(t.Context(), "alice", nil)
	if err != nil {
		t.Fatal(err)
	}
	b.away = true
	if _, _, err := s.begin(t.Context(), "alice", nil); !errors.Is(err, atoll.ErrTimeout) {
		t.Errorf("a user's new session: %v", err)
	}
	code, _ := s.newCode(nil)
	root, _, err := s.useCode(t.Context(), code)
	if err != nil {
		t.Fatal(err)
	}
	now = now.Add(lookAgain)
	for token, admin := range map[string]bool{alice: false, root: true} {
		if who, err := s.caller(t.Context(), token); err != nil || who.Root != admin {
			t.Errorf("without a quorum: %+v, %v", who, err)
		}
	}
	b.away, b.password, now = false, "new", now.Add(lookAgain)
	if _, err := s.caller(t.Context(), alice); !errors.Is(err, errSession) {
		t.Errorf("after a new password: %v", err)
	}
	if who, err := s.caller(t.Context(), root); err != nil || !who.Root {
		t.Errorf("root with a quorum: %+v, %v", who, err)
	}
}
