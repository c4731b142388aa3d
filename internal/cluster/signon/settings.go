package signon

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	day = 24 * time.Hour

	defaultRecheck   = 5 * time.Minute
	defaultGrace     = day
	defaultLoginLife = 30 * day

	minRecheck  = 5 * time.Second
	maxDuration = 366 * day
	maxValues   = 64   // Each list has at most this many.
	maxText     = 1024 // Each value has at most this many bytes.
	maxCABytes  = 64 << 10
)

// GetIdentityProvider implements api.SignOn.
func (s *Service) GetIdentityProvider(context.Context, *atollv1.GetIdentityProviderRequest) (*atollv1.IdentityProvider, error) {
	p, err := s.provider()
	if err != nil {
		return nil, err
	}
	return messageOf(p), nil
}

// SetIdentityProvider implements api.SignOn. It contacts the provider only about a new secret, so that groups and
// times can be changed while the provider is down.
func (s *Service) SetIdentityProvider(ctx context.Context, r *atollv1.SetIdentityProviderRequest) (*atollv1.IdentityProvider, error) {
	p, secret := recordOf(r.Provider), r.ClientSecret
	err := validate(p)
	switch {
	case err != nil:
	case secret == "":
		secret, err = s.keptSecret(ctx, p)
	case len(secret) > maxText:
		err = invalid("the client secret has more than %d bytes", maxText)
	default:
		_, err = s.probe(ctx, p, secret)
	}
	if err != nil {
		return nil, err
	}
	p.Set = s.now()
	err = s.cat.SetProvider(context.WithoutCancel(ctx), *p, secret, s.opts.Keys)
	s.noteWrite(ctx, "", "", fmt.Sprintf("the identity provider %s admits by the claim %q: administrators %q, users %q, viewers %q",
		p.Issuer, p.GroupsClaim, p.Admins, p.Users, p.Viewers), err)
	s.noteWrite(ctx, "", "", fmt.Sprintf("single sign-on has the recheck %s, grace %s, login life %s, allow-no-refresh %t, client ID %q, name claim %q and console URLs %q",
		atoll.FormatDuration(p.Recheck), atoll.FormatDuration(p.Grace), atoll.FormatDuration(p.LoginLife), p.AllowNoRefresh, p.ClientID, p.NameClaim, p.ConsoleURLs), err)
	if err != nil {
		return nil, err
	}
	return messageOf(p), nil
}

// keptSecret returns the stored secret if p would send it to the same place. Otherwise an administrator could read it
// by naming another provider.
func (s *Service) keptSecret(ctx context.Context, p *catalog.Provider) (string, error) {
	old, err := s.provider()
	if err != nil || old.Issuer != p.Issuer || old.ClientID != p.ClientID || old.CA != p.CA {
		return "", invalid("a new issuer, client ID or CA needs the client secret")
	}
	return s.secret(ctx, old)
}

// RemoveIdentityProvider implements api.SignOn.
func (s *Service) RemoveIdentityProvider(ctx context.Context, _ *atollv1.RemoveIdentityProviderRequest) (*atollv1.RemoveIdentityProviderResponse, error) {
	if _, err := s.provider(); err != nil {
		return nil, err
	}
	return &atollv1.RemoveIdentityProviderResponse{}, s.cat.SetProvider(ctx, catalog.Provider{Set: s.now()}, "", nil)
}

// recordOf fills in the defaults.
func recordOf(m *atollv1.IdentityProvider) *catalog.Provider {
	p := &catalog.Provider{
		Issuer: m.GetIssuer(), ClientID: m.GetClientId(), CA: m.GetCa(), Label: m.GetLabel(), Scopes: m.GetScopes(),
		NameClaim: cmp.Or(m.GetNameClaim(), "preferred_username"), GroupsClaim: cmp.Or(m.GetGroupsClaim(), "groups"),
		Admins: m.GetAdmins(), Users: m.GetUsers(), Viewers: m.GetViewers(),
		Recheck:   cmp.Or(m.GetRecheck().AsDuration(), defaultRecheck),
		Grace:     cmp.Or(m.GetGrace().AsDuration(), defaultGrace),
		LoginLife: cmp.Or(m.GetLoginLife().AsDuration(), defaultLoginLife),

		AllowNoRefresh: m.GetAllowNoRefresh(),
	}
	if len(p.Scopes) == 0 {
		p.Scopes = []string{"profile", "email", "offline_access"}
	}
	for _, address := range m.GetConsoleUrls() {
		p.ConsoleURLs = append(p.ConsoleURLs, asOrigin(address))
	}
	return p
}

// asOrigin spells the address of a site as browsers do.
func asOrigin(address string) string {
	address = strings.ToLower(strings.TrimSuffix(address, "/"))
	if strings.HasPrefix(address, "https://") {
		return strings.TrimSuffix(address, ":443")
	}
	return strings.TrimSuffix(address, ":80")
}

func messageOf(p *catalog.Provider) *atollv1.IdentityProvider {
	m := &atollv1.IdentityProvider{
		Issuer: p.Issuer, ClientId: p.ClientID, Ca: p.CA, Label: p.Label, Scopes: p.Scopes, ConsoleUrls: p.ConsoleURLs,
		NameClaim: p.NameClaim, GroupsClaim: p.GroupsClaim, Admins: p.Admins, Users: p.Users, Viewers: p.Viewers,
		Recheck: durationpb.New(p.Recheck), Grace: durationpb.New(p.Grace), LoginLife: durationpb.New(p.LoginLife), AllowNoRefresh: p.AllowNoRefresh,
	}
	for _, origin := range p.ConsoleURLs {
		m.RedirectUris = append(m.RedirectUris, origin+api.SignOnCallbackPath)
	}
	return m
}

func labelOf(p *catalog.Provider) string {
	if u, err := url.Parse(p.Issuer); err == nil && p.Label == "" {
		return u.Hostname()
	}
	return p.Label
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), atoll.ErrInvalid)
}

func validate(p *catalog.Provider) error {
	switch {
	case p.Issuer == "" || p.ClientID == "" || len(p.ConsoleURLs) == 0:
		return invalid("an identity provider needs an issuer, a client ID and a console URL")
	case len(p.Admins)+len(p.Users)+len(p.Viewers) == 0:
		return invalid("nobody could sign in; name a group of administrators, users or viewers")
	case p.Recheck < minRecheck || p.Grace < p.Recheck || p.LoginLife < time.Minute || max(p.Grace, p.LoginLife) > maxDuration:
		return invalid("want a recheck of at least %v, a grace period of at least the recheck, a login life of at least 1m, and none above 366d", minRecheck)
	case len(p.CA) > maxCABytes || p.CA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(p.CA)):
		return invalid("the provider's CA must be certificates in PEM, of at most %d bytes", maxCABytes)
	case strings.Contains(p.CA, "PRIVATE KEY"):
		return invalid("the provider's CA includes a private key; give only certificates")
	}
	single := []string{p.Issuer, p.ClientID, p.NameClaim, p.GroupsClaim, cmp.Or(p.Label, "-")}
	for _, list := range [][]string{single, p.ConsoleURLs, p.Scopes, p.Admins, p.Users, p.Viewers} {
		if len(list) > maxValues {
			return invalid("a list of %d values is too long; the limit is %d", len(list), maxValues)
		}
		if i := slices.IndexFunc(list, func(v string) bool { return v == "" || len(v) > maxText || strings.ContainsFunc(v, unicode.IsControl) }); i >= 0 {
			return invalid("value %.40q: want 1 to %d bytes without control characters", list[i], maxText)
		}
	}
	for i, address := range slices.Concat([]string{p.Issuer}, p.ConsoleURLs) {
		u, err := url.Parse(address)
		switch {
		case err != nil || u.User != nil || strings.ContainsAny(address, "?#"):
			return invalid("the issuer and the console URLs must be URLs without a login, a query or a fragment")
		case !isSecure(u):
			return invalid("%q must begin with https://, or with http:// on loopback", address)
		case i > 0 && u.Path != "":
			return invalid("console URL %q must have no path", address)
		}
	}
	return nil
}

// isSecure reports whether what is sent to a URL is safe from others on the network.
func isSecure(u *url.URL) bool {
	return u.Scheme == "https" && u.Hostname() != "" || u.Scheme == "http" && atoll.Loopback(u.Hostname())
}
