package signon

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

// diagnoseTime keeps a slow provider from hiding the other findings behind a timeout.
const diagnoseTime = requestTime + time.Second

// probe tries all that needs no person: the provider's metadata, its keys and the client's login. The client that it
// returns is only for looking at.
func (s *Service) probe(ctx context.Context, p *catalog.Provider, secret string) (*client, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := s.discover(ctx, p, secret)
	if err != nil {
		return nil, err
	}
	if err := c.checkKeys(ctx); err != nil {
		return nil, err
	}
	// A provider authenticates the client before it looks at the code, so any other refusal means that the secret is right.
	code := rand.Text()
	_, err = c.config(p.ConsoleURLs[0]).Exchange(oidc.ClientContext(ctx, c.http), code, oauth2.VerifierOption(oauth2.GenerateVerifier()))
	if err == nil {
		return nil, invalid("the identity provider accepts a code that it has not issued")
	}
	answer, answered := errors.AsType[*oauth2.RetrieveError](err)
	if err = c.tokenError(err, code); errors.Is(err, errClientRefused) {
		return nil, api.WithHint(invalid("%s", withoutKind(err)), "compare them with the provider's settings; the redirect URI is "+p.ConsoleURLs[0]+api.SignOnCallbackPath)
	}
	if !answered || answer.Response.StatusCode >= http.StatusInternalServerError {
		return nil, err
	}
	return c, nil
}

// checkKeys refuses a provider whose tokens no public key can verify.
func (c *client) checkKeys(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.metadata.Keys, nil)
	if err != nil {
		return noAnswer(err)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return noAnswer(err)
	}
	defer resp.Body.Close()
	var set struct{ Keys []json.RawMessage }
	if err := json.NewDecoder(resp.Body).Decode(&set); err != nil {
		return noAnswer(fmt.Errorf("its keys: %w", err))
	}
	asymmetric := func(name string) bool { return name != "none" && !strings.HasPrefix(name, "HS") }
	if len(set.Keys) == 0 || len(c.metadata.Algorithms) > 0 && !slices.ContainsFunc(c.metadata.Algorithms, asymmetric) {
		return api.WithHint(invalid("the identity provider signs with no public key"), "give it a signing key, such as one for RS256")
	}
	return nil
}

// Diagnose checks the provider from this server, and reports the users whom it does not confirm.
// It returns nothing if there is no provider.
func (s *Service) Diagnose(ctx context.Context) []*atollv1.Finding {
	p, err := s.provider()
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, diagnoseTime)
	defer cancel()
	users := s.diagnoseUsers(ctx, p)
	secret, err := s.secret(ctx, p)
	var c *client
	if err == nil {
		c, err = s.probe(ctx, p, secret)
	}
	if err != nil {
		fix := cmp.Or(api.Hint(err), `check the provider, the way to it and "atoll sso show"; local users can still log in`)
		return append([]*atollv1.Finding{{Level: "fail", What: "single sign-on does not work: " + withoutKind(err), Fix: fix}}, users...)
	}
	out := []*atollv1.Finding{{Level: "ok", What: "the identity provider " + p.Issuer + " answers, and accepts the client secret"}}
	if date := c.transport.date.Load(); date != 0 {
		if skew := s.now().Sub(time.Unix(date, 0)).Abs(); skew > maxSkew/2 {
			out = append(out, &atollv1.Finding{Level: "warn", Fix: "synchronize both with NTP",
				What: fmt.Sprintf("the identity provider's clock differs from the cluster's by %v; beyond %v, sign-ins can fail", skew.Round(time.Second), maxSkew)})
		}
	}
	if !slices.Contains(c.metadata.PKCEMethods, "S256") {
		out = append(out, &atollv1.Finding{Level: "warn", What: "the identity provider does not announce PKCE", Fix: "enable PKCE with S256 there"})
	}
	return append(out, users...)
}

// diagnoseUsers warns about users who will be suspended when their grace period ends.
func (s *Service) diagnoseUsers(ctx context.Context, p *catalog.Provider) []*atollv1.Finding {
	all, _, err := s.accounts(ctx)
	if err != nil {
		return []*atollv1.Finding{{Level: "warn", What: "cannot list the users of single sign-on: " + err.Error()}}
	}
	all = slices.DeleteFunc(all, func(a account) bool { return a.user.Suspended() || a.check.Failure == "" && a.check.RefreshToken != "" })
	if len(all) == 0 {
		return nil
	}
	first := slices.MinFunc(all, func(a, b account) int { return a.check.Confirmed.Compare(b.check.Confirmed) })
	why, fix := first.check.Failure, `repair the provider, or allow more time with "atoll sso set --grace"`
	if first.check.RefreshToken == "" {
		why, fix = noRefreshToken, "allow the scope offline_access there, and have the users sign in again"
	}
	return []*atollv1.Finding{{Level: "warn", Fix: fix, What: fmt.Sprintf("users of single sign-on who are not confirmed: %d; %q will be suspended first, at %s UTC: %s",
		len(all), first.user.Name, first.check.Confirmed.Add(p.Grace).Format(time.DateTime), why)}}
}
