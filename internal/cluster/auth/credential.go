package auth

import (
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
	known   Principal
	user    string
	tls     *tls.ConnectionState
	key     string
	ownOnly bool
	noted   *Right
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

// Noting has Identify and Permit store in right what they allow, in place of what they have allowed before.
func (c Credential) Noting(right *Right) Credential {
	c.noted = right
	return c
}

func (c Credential) note(r Right) {
	if c.noted != nil {
		*c.noted = r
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
		return Admit(name, nil)
	}
	if err != nil {
		return Principal{}, err
	}
	account, _, _ := termsOf(u)
	c.note(account.right())
	return Admit(name, &u)
}

// Permit returns ErrDenied unless who, identified from c, may take an action on a medium. what is the medium's kind
// in words. The HTTP request that ctx belongs to, if any, holds that right until it has been served.
func (l *Service) Permit(ctx context.Context, who Principal, c Credential, act Action, what string, rec catalog.Medium) error {
	right, err := l.findRight(ctx, who, c, act, what, rec)
	if err != nil {
		return err
	}
	c.note(right)
	api.HoldForRequest(ctx, right, func(cut func()) func() { return l.Hold(right, cut) })
	return nil
}

// findRight decides for Permit. It reads no record for an owner.
func (l *Service) findRight(ctx context.Context, who Principal, c Credential, act Action, what string, rec catalog.Medium) (right Right, err error) {
	switch {
	case who.May(act, rec.Owner):
	case c.key != "" && (act == Read || act == Write):
		return l.keyRight(ctx, c.key, act, what, rec)
	case who.Anonymous():
		return right, ErrAnonymous
	default:
		if who, err = l.WithGrants(ctx, who); err != nil {
			return right, err
		}
	}
	if c.noted != nil {
		right = c.noted.terms.right()
	}
	anyMedium := who.Admin && !c.ownOnly
	if !anyMedium && who.Dir == "" { // The keeper of a directory checks its own rules at each call.
		right.user, right.ownOnly = who.Name, c.ownOnly
		right = right.to(act, rec)
	}
	return right, who.decide(act, c.ownOnly, what, rec)
}
