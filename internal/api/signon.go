package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A sign-in at the identity provider has three steps. The console or the command line asks a server to begin, and keeps
// the SignInFlow. The provider sends the browser to SignOnCallbackPath, which only passes the provider's answer on to
// whoever has the flow. That client then asks a server to finish. No server stores anything in between, so each step may
// reach another one.

// SignOnCallbackPath is the path of the redirect URI.
const SignOnCallbackPath = signOnPath + "/callback"

const (
	signOnPath       = "/console/sso"
	beginSignInPath  = signOnPath + "/begin"
	finishSignInPath = signOnPath + "/finish"
	signOutPath      = signOnPath + "/logout"

	maxSignInBytes = 16 << 10
	signInTime     = 45 * time.Second // A step makes up to four requests to the provider.
)

// SignOn is single sign-on. Anybody may call Label, Begin, Finish and SignOut.
type SignOn interface {
	atollv1connect.SignOnServiceHandler
	// Label returns the provider's name for people, or "" if there is no provider.
	Label() string
	// Begin prepares a sign-in.
	Begin(ctx context.Context, start SignInStart) (SignInFlow, error)
	// Finish redeems the provider's answer. With an error, the result may have the name of who was refused.
	Finish(ctx context.Context, answer SignInAnswer) (SignedIn, error)
	// SignOut ends a password, if the user has it. That needs no other proof, and so works for a suspended user too.
	SignOut(ctx context.Context, login SignOut) error
}

// SignOut names a password from a sign-in.
type SignOut struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// SignInStart says who wants to sign in.
type SignInStart struct {
	// Origin is the console's. It is empty for a terminal.
	Origin string `json:"origin,omitempty"`
	// Port is where a terminal awaits the answer on 127.0.0.1. With 0, the browser shows the answer for pasting.
	Port uint16 `json:"port,omitempty"`
}

// SignInFlow is a sign-in that has begun.
type SignInFlow struct {
	URL string `json:"url"` // The browser must go there.
	// State comes back with the provider's answer. It is "console-RANDOM", "paste-RANDOM" or "PORT-RANDOM".
	State string `json:"state"`
	// Flow is the client's secret. Nobody can redeem the answer without it.
	Flow string `json:"flow"`
}

// SignInAnswer is the provider's answer to a flow.
type SignInAnswer struct {
	Flow  string `json:"flow"`
	State string `json:"state"`
	Code  string `json:"code"`
}

// SignedIn is the result of a sign-in.
type SignedIn struct {
	User string `json:"user"`
	Role string `json:"role"` // The role is "administrator", "user" or "viewer".
	// Password works wherever a user's password does, until Expires. Only a terminal gets one.
	Password string    `json:"password,omitempty"`
	Expires  time.Time `json:"expires,omitzero"`
}

// signInHandler serves the steps of a sign-in.
type signInHandler struct {
	signOn   SignOn
	sessions *sessions
	calls    Auditor
}

// serveSignIn registers the steps, which need no credential.
func serveSignIn(public *http.ServeMux, o Options, in *sessions) {
	if o.SignOn == nil {
		return
	}
	h, ownPages := signInHandler{o.SignOn, in, o.Auditor}, http.NewCrossOriginProtection()
	public.HandleFunc("GET "+signOnPath, func(w http.ResponseWriter, _ *http.Request) {
		answerJSON(w, map[string]string{"label": o.SignOn.Label()})
	})
	public.Handle("POST "+beginSignInPath, ownPages.Handler(signInStep(h.begin)))
	public.HandleFunc("GET "+SignOnCallbackPath, passAnswerOn)
	public.Handle("POST "+finishSignInPath, ownPages.Handler(signInStep(h.finish)))
	public.Handle("POST "+signOutPath, ownPages.Handler(signInStep(h.signOut)))
}

// signInStep decodes a step's request, bounds its time, and sends its result.
func signInStep[Q any](step func(http.ResponseWriter, *http.Request, Q) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request Q
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxSignInBytes)).Decode(&request); err != nil {
			WriteError(w, http.StatusBadRequest, fmt.Errorf("sign in: %v: %w", err, atoll.ErrInvalid))
			return
		}
		ctx, cancel := context.WithTimeout(WithOrigin(r.Context(), Origin{Address: r.RemoteAddr}), signInTime)
		defer cancel()
		result, err := step(w, r.WithContext(ctx), request)
		switch {
		case err == nil:
			answerJSON(w, result)
		case errors.Is(err, atoll.ErrDenied):
			WriteError(w, http.StatusForbidden, err)
		case errors.Is(err, atoll.ErrBusy):
			WriteError(w, http.StatusTooManyRequests, err)
		case errors.Is(err, atoll.ErrInvalid), errors.Is(err, atoll.ErrUnsupported):
			WriteError(w, http.StatusBadRequest, err)
		default: // With status 503, a client would conclude that this server is down.
			WriteError(w, http.StatusFailedDependency, err)
		}
	})
}

func (h signInHandler) begin(_ http.ResponseWriter, r *http.Request, start SignInStart) (any, error) {
	return h.signOn.Begin(r.Context(), start)
}

func (h signInHandler) signOut(_ http.ResponseWriter, r *http.Request, login SignOut) (any, error) {
	return struct{}{}, h.signOn.SignOut(r.Context(), login)
}

// finish gives a terminal its password, and the console a session.
func (h signInHandler) finish(w http.ResponseWriter, r *http.Request, answer SignInAnswer) (any, error) {
	result, err := h.signOn.Finish(r.Context(), answer)
	if errors.Is(err, atoll.ErrDenied) {
		h.calls.Noted(r.Context(), Call{What: "sign-in", Object: result.User, Peer: r.RemoteAddr, Err: err})
	}
	if err != nil || result.Password != "" {
		return result, err
	}
	token, x, err := h.sessions.begin(r.Context(), result.User, nil)
	if err != nil {
		return nil, err
	}
	h.sessions.setCookie(w, r, token, int(sessionLife/time.Second))
	return x.describe(token), nil
}

// passAnswerOn sends the browser to the console, or to the terminal that waits on the browser's own machine.
func passAnswerOn(w http.ResponseWriter, r *http.Request) {
	query, answer := r.URL.Query(), url.Values{}
	for _, name := range []string{"state", "code", "error"} {
		if value := query.Get(name); value != "" {
			answer.Set(name, value)
		}
	}
	next := "/#sso?" + answer.Encode()
	receiver, _, _ := strings.Cut(query.Get("state"), "-")
	if port, err := strconv.ParseUint(receiver, 10, 16); err == nil {
		next = fmt.Sprintf("http://127.0.0.1:%d/atoll-login?%s", port, answer.Encode())
	}
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "no-referrer")
	w.Header().Set("Location", next)
	w.WriteHeader(http.StatusSeeOther)
}

// BeginSignIn begins a sign-in. It needs no credential.
func (c *Client) BeginSignIn(ctx context.Context, start SignInStart) (flow SignInFlow, err error) {
	err = c.postJSON(ctx, beginSignInPath, start, &flow)
	return flow, err
}

// FinishSignIn finishes a terminal's sign-in. It needs no credential.
func (c *Client) FinishSignIn(ctx context.Context, answer SignInAnswer) (result SignedIn, err error) {
	err = c.postJSON(ctx, finishSignInPath, answer, &result)
	return result, err
}

// SignOut ends a password from a sign-in. It needs no credential.
func (c *Client) SignOut(ctx context.Context, login SignOut) error {
	return c.postJSON(ctx, signOutPath, login, &struct{}{})
}

func (c *Client) postJSON(ctx context.Context, path string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	resp, err := c.Do(ctx, http.MethodPost, path, nil, bytes.NewReader(body), int64(len(body)))
	if errors.Is(err, errNoCredential) { // A server asks for one at every path that it does not serve.
		return fmt.Errorf("single sign-on at this server: %w", atoll.ErrUnsupported)
	}
	if err != nil {
		return err
	}
	return errors.Join(json.NewDecoder(io.LimitReader(resp.Body, maxSignInBytes)).Decode(result), resp.Body.Close())
}
