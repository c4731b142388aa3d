package auth

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// verifyLogin is Verify for a user of single sign-on, whose passwords are the logins in its record. Those are random,
// so they need no slow hash.
func (l *Service) verifyLogin(ctx context.Context, u catalog.User, password string) error {
	sum, now := sha256.Sum256([]byte(password)), l.cat.Clock().Now()
	for _, login := range u.SignOn.Logins {
		if subtle.ConstantTimeCompare(login.Sum, sum[:]) == 1 && now.Before(login.Expires) && !u.Suspended() {
			api.Authenticated(ctx)
			return nil
		}
	}
	return fmt.Errorf("password of user %q is wrong: %w", u.Name, atoll.ErrDenied)
}

// suspension returns the error, of a kind, for a user whom the identity provider no longer admits. For others it returns nil.
func suspension(u catalog.User, kind error) error {
	if !u.Suspended() {
		return nil
	}
	return api.WithHint(fmt.Errorf("user %q is suspended, because %s: %w", u.Name, u.SignOn.Suspended, kind), `sign in again, at the console or with "atoll login"`)
}
