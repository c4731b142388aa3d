package api

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The console in a browser logs in with a user's password, or with a code that root's
// command line got (CodePath) and that opens one session, once. A session is a bearer
// token that the page keeps; a cookie with the same token is for links to files only, so
// that no other address of this host ever sees it with a call.

// CodePath is where whoever is root gets a code with which a browser may log in as root.
const CodePath = "/console/code"

const (
	loginPath  = "/console/login"
	logoutPath = "/console/logout"

	sessionPrefix = "console-" // of tokens of sessions
	sessionCookie = "atoll-files"
	sessionLife   = 12 * time.Hour
	codeLife      = 10 * time.Minute
	maxSessions   = 1000 // codes and sessions; the oldest go first
	lookAgain     = 10 * time.Second
	lookTime      = 2 * time.Second // A session waits this long for the catalog, then goes on without it.
)

// sessions are the browsers that are logged in at this server. Its restart ends them.
type sessions struct {
	logins Logins
	now    func() time.Time
	// healthy is Options.Healthy.
	healthy func() error

	mu   sync.Mutex
	code map[string]session // A code has only an end and an issuer.
	open map[string]session
}

// session is one browser.
type session struct {
	who   Caller
	mark  string // of the user's password: another one ends the session
	end   time.Time
	known time.Time // when the user was last looked up
	// issuer is the grant of the administrator who asked for the code. The session ends with it.
	issuer *Grant
	// unmarked is set while the session has only begun by a code, and the catalog has not given its mark.
	unmarked bool
}

func newSessions(l Logins, healthy func() error) *sessions {
	return &sessions{logins: l, healthy: healthy, now: time.Now, code: map[string]session{}, open: map[string]session{}}
}

// newCode makes a code for root.
func (s *sessions) newCode(issuer *Grant) (code string, end time.Time) {
	code, end = rand.Text(), s.now().Add(codeLife)
	s.mu.Lock()
	defer s.mu.Unlock()
	keepNew(s.code, s.now())
	s.code[code] = session{end: end, issuer: issuer}
	return code, end
}

// keepNew makes room for one more.
func keepNew(m map[string]session, now time.Time) {
	oldest := ""
	for k, v := range m {
		if v.end.Before(now) {
			delete(m, k)
		} else if oldest == "" || v.end.Before(m[oldest].end) {
			oldest = k
		}
	}
	if len(m) >= maxSessions {
		delete(m, oldest)
	}
}

// useCode logs in with a code.
func (s *sessions) useCode(ctx context.Context, code string) (string, session, error) {
	s.mu.Lock()
	x, ok := s.code[code]
	delete(s.code, code)
	s.mu.Unlock()
	if !ok || x.end.Before(s.now()) || x.issuer.ended() {
		return "", session{}, WithHint(fmt.Errorf("this URL was already used or has expired: %w", atoll.ErrDenied), `"atoll console" prints a new one`)
	}
	look, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	token, opened, err := s.begin(look, "root", x.issuer)
	if undecided(err) { // The code is proof enough, and the console is needed most without a quorum.
		return s.add(session{who: Caller{Name: "root", Root: true}, issuer: x.issuer, unmarked: true})
	}
	return token, opened, err
}

// begin opens a session of a user who has proven to be that.
func (s *sessions) begin(ctx context.Context, name string, issuer *Grant) (string, session, error) {
	who, mark, err := s.logins.Now(ctx, name)
	if err != nil {
		return "", session{}, err
	}
	return s.add(session{who: who, mark: mark, issuer: issuer})
}

// add starts the life of a session, and returns its token.
func (s *sessions) add(x session) (string, session, error) {
	x.end, x.known = s.now().Add(sessionLife), s.now()
	token := sessionPrefix + rand.Text()
	s.mu.Lock()
	defer s.mu.Unlock()
	keepNew(s.open, s.now())
	s.open[token] = x
	return token, x, nil
}

func (s *sessions) end(token string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, token)
}

var errSession = errors.New("this console session has ended; log in again")

// caller tells whose session a token is of. What the user may do is looked up again
// now and then: a removed user is out, and so is one with a new password. While the catalog
// does not answer, a session lasts as its grant does, like the user's other connections.
func (s *sessions) caller(ctx context.Context, token string) (Caller, error) {
	s.mu.Lock()
	x, ok := s.open[token]
	s.mu.Unlock()
	if !ok || x.end.Before(s.now()) || x.issuer.ended() {
		return Caller{}, errSession
	}
	if s.now().Sub(x.known) < lookAgain && !x.who.Grant.ended() {
		return x.caller(), nil
	}
	look, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	who, mark, err := s.logins.Now(look, x.who.Name)
	if err == nil && mark != x.mark && !x.unmarked || errors.Is(err, atoll.ErrNotExist) {
		s.end(token)
		return Caller{}, errSession
	}
	if err == nil {
		x.who, x.mark, x.unmarked = who, mark, false
	} else if !undecided(err) || ctx.Err() != nil || x.who.Grant.ended() {
		return Caller{}, err
	}
	x.known = s.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.open[token]; ok {
		s.open[token] = x
	}
	return x.caller(), nil
}

// caller returns who calls in a session. What a session by code begins ends with its issuer too.
func (x session) caller() Caller {
	x.who.Grant = cmp.Or(x.issuer, x.who.Grant)
	return x.who
}

// describe returns what the console keeps of a session.
func (x session) describe(token string) map[string]any {
	return map[string]any{"token": token, "user": x.who.Name, "root": x.who.Root, "viewer": x.who.Viewer, "signOn": x.who.SignOn, "expires": x.end}
}

// tokenOf finds the token of a session in a request.
func tokenOf(r *http.Request) string {
	token, _ := strings.CutPrefix(r.Header.Get("Authorization"), bearer)
	if c, err := r.Cookie(sessionCookie); err == nil && token == "" && (r.Method == http.MethodGet || r.Method == http.MethodHead) {
		token = c.Value
	}
	if !strings.HasPrefix(token, sessionPrefix) {
		return ""
	}
	return token
}

// serveCode gives root a code.
func (s *sessions) serveCode(w http.ResponseWriter, r *http.Request, useTLS bool) {
	if !CallerOf(r.Context()).Root {
		WriteError(w, http.StatusForbidden, fmt.Errorf("only root can request a console login code; log in with name and password: %w", atoll.ErrDenied))
		return
	}
	code, end := s.newCode(CallerOf(r.Context()).Grant)
	answerJSON(w, LoginCode{Code: code, Expires: end, TLS: useTLS})
}

// serveLogin opens a session, by a code or by name and password.
func (s *sessions) serveLogin(w http.ResponseWriter, r *http.Request) {
	var in struct{ Code, User, Password string }
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10)).Decode(&in); err != nil {
		WriteError(w, http.StatusBadRequest, fmt.Errorf(`log in: want {"code": …} or {"user": …, "password": …}: %v: %w`, err, atoll.ErrInvalid))
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.loginWait())
	defer cancel()
	var token string
	var x session
	var err error
	if in.Code != "" {
		token, x, err = s.useCode(ctx, in.Code)
	} else if _, err = s.logins.Login(ctx, in.User, in.Password); err == nil {
		token, x, err = s.begin(ctx, in.User, nil)
	}
	if err != nil {
		status := http.StatusServiceUnavailable
		if errors.Is(err, atoll.ErrDenied) {
			status = http.StatusForbidden
		} else if undecided(err) {
			err = s.explainLogin(err)
		}
		WriteError(w, status, err)
		return
	}
	s.setCookie(w, r, token, int(sessionLife/time.Second))
	answerJSON(w, x.describe(token))
}

func (s *sessions) serveLogout(w http.ResponseWriter, r *http.Request) {
	s.end(tokenOf(r))
	s.setCookie(w, r, "", -1)
	w.WriteHeader(http.StatusNoContent)
}

func (s *sessions) setCookie(w http.ResponseWriter, r *http.Request, token string, age int) {
	http.SetCookie(w, &http.Cookie{
		Name: sessionCookie, Value: token, Path: "/fs/", MaxAge: age, HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode,
	})
}

func answerJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(v) // the client may have gone
}

// LoginCode lets a browser log in as root, once.
type LoginCode struct {
	Code    string    `json:"code"`
	Expires time.Time `json:"expires"`
	// TLS says that the console needs https.
	TLS bool `json:"tls,omitempty"`
}

// ConsoleCode asks for a login code. Only root may.
func (c *Client) ConsoleCode(ctx context.Context) (code LoginCode, err error) {
	resp, err := c.Do(ctx, http.MethodPost, CodePath, nil, nil, 0)
	if err != nil {
		return code, err
	}
	err = errors.Join(json.NewDecoder(resp.Body).Decode(&code), resp.Body.Close())
	return code, err
}
