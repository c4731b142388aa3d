package auth

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// ErrAnonymous refuses a client that has shown no valid credential. It does not say whether
// the medium exists.
var ErrAnonymous = fmt.Errorf("this server requires authentication: %w", atoll.ErrDenied)

// Credential is what a gateway knows of its client. The zero Credential is anonymous.
type Credential struct {
	known       Principal
	user        string
	tls         *tls.ConnectionState
	key         string
	ownOnly     bool
	untilRaised bool
	onGrant     func(context.Context)
}

// Trusted is the credential of a client that needs none: one on the server's Unix socket or on
// an address without login, or another server.
func Trusted() Credential { return Known(Principal{Name: catalog.Root, Admin: true}) }

// Known is the credential of a principal that was authenticated for this request.
func Known(p Principal) Credential { return Credential{known: p} }

// LoggedIn is the credential of a user who logged in earlier on a connection. The user is
// looked up each time, and may have been deleted or demoted since.
func LoggedIn(user string) Credential {
	if user == catalog.Root {
		return Trusted()
	}
	return Credential{user: user}
}

// Certificate is the credential of a TLS client. It is anonymous if state is nil or has no
// certificate.
func Certificate(state *tls.ConnectionState) Credential { return Credential{tls: state} }

// WithKey adds a volume's key (Keys), which opens that volume for anyone.
func (c Credential) WithKey(key string) Credential {
	c.key = key
	return c
}

// OwnOnly denies even an administrator or a grantee the media of other users, except root's. It is for names that a client implies
// rather than chooses, so that it never stores data with another user unawares.
func (c Credential) OwnOnly() Credential {
	c.ownOnly = true
	return c
}

// OnGrant has fn called whenever the credential is found to be a user's, with a context that ends
// when that user loses the access. For trusted and known principals it is called only if they need
// another user's grant.
func (c Credential) OnGrant(fn func(access context.Context)) Credential {
	c.onGrant = fn
	return c
}

// UntilRaised also ends the access by a read grant when the user may have got a write grant. It is for a gateway
// that serves a user's later connections with what it has opened before.
func (c Credential) UntilRaised() Credential {
	c.untilRaised = true
	return c
}

func (l *Service) grant(c Credential, t terms) {
	if c.onGrant != nil {
		c.onGrant(l.lifetimes.of(t))
	}
}

// HasKey reports whether WithKey has added a key.
func (c Credential) HasKey() bool { return c.key != "" }

// Identify returns the principal that a credential belongs to. It fails with ErrDenied for a user who does not exist.
func (l *Service) Identify(ctx context.Context, c Credential) (Principal, error) {
	name, member, err := l.identity.UserOf(c.tls)
	switch {
	case err != nil:
		return Principal{}, err
	case member:
		return Trusted().known, nil
	case c.user != "":
		name = c.user
	case name == "":
		return c.known, nil
	}
	u, err := l.cat.User(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		err = api.WithHint(fmt.Errorf("user %q does not exist: %w", name, atoll.ErrDenied), fmt.Sprintf("%q creates the user", "atoll user add "+name))
	}
	if err == nil {
		err = suspension(u, atoll.ErrDenied)
	}
	if err != nil {
		return Principal{}, err
	}
	account, _, _ := termsOf(u)
	l.grant(c, account)
	return PrincipalOf(u), nil
}

// Permit returns ErrDenied unless who, identified from c, may take an action on a medium.
// what is the medium's kind in words. If a grant allows it, the HTTP request that ctx belongs to ends with that grant.
func (l *Service) Permit(ctx context.Context, who Principal, c Credential, act Action, what string, rec catalog.Medium) error {
	switch {
	case c.ownOnly && who.Admin && rec.Owner != who.Name && cmp.Or(rec.Owner, catalog.Root) != catalog.Root:
		return fmt.Errorf("%q belongs to user %q; rename it, or change its owner to %q: %w", rec.Name, rec.Owner, who.Name, atoll.ErrConflict)
	case who.May(act, rec.Owner):
		return nil
	case c.key != "" && (act == Read || act == Write):
		return l.permitKey(ctx, c, act, what, rec)
	case who.Anonymous():
		return ErrAnonymous
	}
	u, err := l.grantee(ctx, who)
	if err != nil {
		return err
	}
	u.Admin = false // The cluster's administrators are plain users at Curve's gateway.
	_, granted := PrincipalOf(u).grantFor(MediumObject(rec))
	if !granted || c.ownOnly {
		return who.Check(act, what, rec.Name, rec.Owner)
	}
	account, _, _ := termsOf(u)
	return l.permitGrantee(ctx, u, account, c, act, what, rec)
}
