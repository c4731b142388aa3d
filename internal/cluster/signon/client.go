package signon

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// maxSkew is by how much the clocks of the provider and the cluster may differ.
	maxSkew         = 2 * time.Minute
	maxSubject      = 255 // This is the limit of OpenID Connect.
	maxRefreshToken = 8 << 10
)

// client talks to the provider for one sign-in, one round of checks or one diagnosis.
type client struct {
	settings  *catalog.Provider
	secret    string
	now       func() time.Time
	transport *transport
	http      *http.Client
	provider  *oidc.Provider
	metadata  struct {
		Keys        string   `json:"jwks_uri"`
		Algorithms  []string `json:"id_token_signing_alg_values_supported"`
		AuthMethods []string `json:"token_endpoint_auth_methods_supported"`
		PKCEMethods []string `json:"code_challenge_methods_supported"`
	}
}

// secret returns the client secret that belongs to p.
func (s *Service) secret(ctx context.Context, p *catalog.Provider) (string, error) {
	secret, err := s.cat.ClientSecret(ctx, p, s.opts.Keys)
	if errors.Is(err, atoll.ErrNotExist) {
		return "", api.WithHint(fmt.Errorf("the client secret is missing, as after a restore of the catalog: %w", atoll.ErrUnavailable),
			`an administrator enters it with "atoll sso set --new-secret"`)
	}
	return secret, err
}

// connect is discover with the stored secret.
func (s *Service) connect(ctx context.Context, p *catalog.Provider) (*client, error) {
	secret, err := s.secret(ctx, p)
	if err != nil {
		return nil, err
	}
	return s.discover(ctx, p, secret)
}

// discover reads the provider's metadata. The client works until ctx ends, and the caller must end it.
func (s *Service) discover(ctx context.Context, p *catalog.Provider, secret string) (*client, error) {
	c := &client{settings: p, secret: secret, now: s.now, transport: newTransport(ctx, s.opts.Net, p)}
	c.http = &http.Client{Transport: c.transport, Timeout: requestTime}
	var err error
	if c.provider, err = oidc.NewProvider(oidc.ClientContext(ctx, c.http), p.Issuer); err == nil {
		err = c.provider.Claims(&c.metadata)
	}
	if other, ok := errors.AsType[*oidc.IssuerMismatchError](err); ok {
		return nil, invalid("the identity provider calls itself %.200q, and the issuer must be exactly that", other.Discovered)
	}
	if err != nil {
		return nil, noAnswer(err)
	}
	if u, err := url.Parse(c.provider.Endpoint().AuthURL); err != nil || !isSecure(u) {
		return nil, invalid("the identity provider's authorization endpoint is no https URL")
	}
	return c, nil
}

// noAnswer is the error of a provider that is down, slow or broken.
func noAnswer(err error) error {
	if slow, ok := errors.AsType[*url.Error](err); ok && slow.Timeout() {
		return fmt.Errorf("the identity provider does not answer within %v: %w", requestTime, atoll.ErrUnavailable)
	}
	return fmt.Errorf("the identity provider gives no usable answer: %.300s: %w", err.Error(), atoll.ErrUnavailable)
}

// config describes this client. origin is the console's, and matters only for a sign-in.
func (c *client) config(origin string) *oauth2.Config {
	endpoint := c.provider.Endpoint()
	endpoint.AuthStyle = oauth2.AuthStyleInHeader // Left to guess, the library would send a refused code or token twice.
	if methods := c.metadata.AuthMethods; slices.Contains(methods, "client_secret_post") && !slices.Contains(methods, "client_secret_basic") {
		endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	scopes := c.settings.Scopes
	if !slices.Contains(scopes, oidc.ScopeOpenID) {
		scopes = slices.Concat([]string{oidc.ScopeOpenID}, scopes)
	}
	return &oauth2.Config{ClientID: c.settings.ClientID, ClientSecret: c.secret, Endpoint: endpoint, Scopes: scopes, RedirectURL: origin + api.SignOnCallbackPath}
}

// authorizationURL returns where a flow's browser must go.
func (c *client) authorizationURL(f flow) string {
	options := []oauth2.AuthCodeOption{oidc.Nonce(f.nonce), oauth2.S256ChallengeOption(f.verifier)}
	// Some providers repeat the groups of their own session for as long as that lasts.
	options = append(options, oauth2.SetAuthURLParam("max_age", fmt.Sprint(int64(c.settings.LoginLife/time.Second))))
	if slices.Contains(c.settings.Scopes, oidc.ScopeOfflineAccess) { // OpenID Connect Core 11 lets a provider ignore the scope otherwise.
		options = append(options, oauth2.SetAuthURLParam("prompt", "consent"))
	}
	return c.config(f.origin).AuthCodeURL(f.state, options...)
}

// These are the refusals of the token endpoint. Both are of the kind ErrDenied.
var (
	errClientRefused = errors.New("the identity provider refuses the client ID, the client secret or the redirect URI")
	errGrantRefused  = errors.New("the identity provider has ended the sign-in")
)

// tokenError explains why the token endpoint gave nothing for a code or a refresh token.
func (c *client) tokenError(err error, grant string) error {
	answer, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return noAnswer(err)
	}
	status := answer.Response.StatusCode
	detail := strings.TrimSpace(fmt.Sprint("status ", status, " ", answer.ErrorCode, " ", answer.ErrorDescription))
	detail = strings.NewReplacer(c.secret, "…", grant, "…").Replace(detail)
	switch {
	case status >= http.StatusInternalServerError:
	case answer.ErrorCode == "invalid_grant":
		return fmt.Errorf("%w (%.160q): %w", errGrantRefused, detail, atoll.ErrDenied)
	case answer.ErrorCode == "invalid_client" || answer.ErrorCode == "unauthorized_client" || status == http.StatusUnauthorized:
		return fmt.Errorf("%w (%.160q): %w", errClientRefused, detail, atoll.ErrDenied)
	}
	return fmt.Errorf("the identity provider issues no token (%.160q): %w", detail, atoll.ErrUnavailable)
}

// redeem exchanges a flow's code for the person who has signed in, and a refresh token if the provider gives one.
func (c *client) redeem(ctx context.Context, f flow, code string) (who person, refreshToken string, err error) {
	ctx = oidc.ClientContext(ctx, c.http)
	token, err := c.config(f.origin).Exchange(ctx, code, oauth2.VerifierOption(f.verifier))
	if err != nil {
		return person{}, "", c.tokenError(err, code)
	}
	if len(token.RefreshToken) > maxRefreshToken {
		return person{}, "", noAnswer(fmt.Errorf("its refresh token has more than %d bytes", maxRefreshToken))
	}
	raw, _ := token.Extra("id_token").(string)
	id, found, err := c.verify(ctx, raw, true)
	if err != nil {
		return person{}, "", err
	}
	if id.Nonce != f.nonce {
		return person{}, "", badToken("it belongs to another sign-in")
	}
	if who, err = c.describe(ctx, token, id.Subject, found, false, c.settings.NameClaim, c.settings.GroupsClaim); err != nil {
		return person{}, "", err
	}
	return who, token.RefreshToken, nil
}

// refresh asks the provider about a subject again. It returns the refresh token for the next time even with an error,
// because the provider may have replaced it.
func (c *client) refresh(ctx context.Context, subject string, last catalog.SignOnCheck) (who person, next string, err error) {
	ctx, refreshToken := oidc.ClientContext(ctx, c.http), last.RefreshToken
	token, err := c.config("").TokenSource(ctx, &oauth2.Token{RefreshToken: refreshToken}).Token()
	if err != nil {
		return person{}, refreshToken, c.tokenError(err, refreshToken)
	}
	if next = token.RefreshToken; len(next) > maxRefreshToken {
		return person{}, refreshToken, noAnswer(fmt.Errorf("its refresh token has more than %d bytes", maxRefreshToken))
	}
	var found claims
	if raw, _ := token.Extra("id_token").(string); raw != "" { // OpenID Connect Core 12.2 makes it optional.
		var id *oidc.IDToken
		if id, found, err = c.verify(ctx, raw, false); err != nil {
			return person{}, next, err
		}
		if id.Subject != subject {
			return person{}, next, badToken("it is about another person")
		}
	}
	who, err = c.describe(ctx, token, subject, found, last.UserInfoClaim == c.settings.GroupsClaim, c.settings.GroupsClaim)
	return who, next, err
}

func badToken(format string, args ...any) error {
	return fmt.Errorf("the identity provider's ID token is not valid: %s: %w", fmt.Sprintf(format, args...), atoll.ErrDenied)
}

// verify validates an ID token by OpenID Connect Core 3.1.3.7, except for its nonce. Without timed it ignores the
// token's dates: the answer to a refresh is new whatever the clocks show, and a wrong one must not hide a removal.
func (c *client) verify(ctx context.Context, raw string, timed bool) (*oidc.IDToken, claims, error) {
	if raw == "" {
		return nil, nil, badToken("it is missing")
	}
	now, own := c.now(), c.settings.ClientID
	id, err := c.provider.Verifier(&oidc.Config{ClientID: own, SkipExpiryCheck: !timed, Now: func() time.Time { return now.Add(-maxSkew) }}).Verify(ctx, raw)
	var found claims
	if err == nil {
		err = id.Claims(&found)
	}
	if expired, ok := errors.AsType[*oidc.TokenExpiredError](err); ok {
		return nil, nil, badToken("it expired %v ago, or a clock is wrong", now.Sub(expired.Expiry).Round(time.Second))
	}
	switch {
	case err != nil:
		return nil, nil, badToken("%.300s", err.Error())
	case timed && id.IssuedAt.After(now.Add(maxSkew)):
		return nil, nil, badToken("it is dated %v ahead, so a clock is wrong", id.IssuedAt.Sub(now).Round(time.Second))
	case slices.ContainsFunc(id.Audience, func(a string) bool { return a != own }) && found["azp"] == nil, found["azp"] != nil && found["azp"] != own:
		return nil, nil, badToken("it was issued to another client")
	case id.Subject == "" || len(id.Subject) > maxSubject:
		return nil, nil, badToken("its subject must have 1 to %d bytes", maxSubject)
	}
	return id, found, nil
}

// describe combines the claims of an ID token, which are nil if there was none, with those of the UserInfo endpoint.
// The groups of UserInfo count if it has any, because some providers copy those of the sign-in into every later token.
// With hadGroups they count even if they are absent, which is how some providers say that none are left.
// UserInfo may fail if it is not known to have the groups, and the token has all needed claims.
func (c *client) describe(ctx context.Context, token *oauth2.Token, subject string, found claims, hadGroups bool, needed ...string) (person, error) {
	if found != nil && c.provider.UserInfoEndpoint() == "" {
		return found.person(c.settings, subject), nil
	}
	info, err := c.userInfo(ctx, token, subject)
	if err != nil && (hadGroups || slices.ContainsFunc(needed, func(name string) bool { return found.lookup(name) == nil })) {
		return person{}, noAnswer(err)
	}
	who := found.over(info).person(c.settings, subject)
	if hadGroups || info.trusted(c.settings.GroupsClaim) != nil {
		current := info.person(c.settings, subject)
		who.groups, who.role, who.userInfoClaim = current.groups, current.role, c.settings.GroupsClaim
	}
	return who, nil
}

func (c *client) userInfo(ctx context.Context, token *oauth2.Token, subject string) (claims, error) {
	info, err := c.provider.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return nil, err
	}
	if info.Subject != subject { // OpenID Connect Core 5.3.2 forbids using such an answer.
		return nil, errors.New("its UserInfo is about another person")
	}
	var found claims
	if err := info.Claims(&found); err != nil {
		return nil, err
	}
	return found, nil
}
