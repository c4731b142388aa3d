package member

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
)

// The NBD access keys that a root token fetches are bound to its stamp, which is its hash, and end with the token.

// TokenGrant returns the grant of any server's root token, or nil if token is none.
func (r *RootTokens) TokenGrant(token string) *api.Grant {
	life, stamp := context.Background(), tokenHash(token) // This server's own token lasts as long as the process.
	if stamp == "" {
		return nil
	}
	if stamp != tokenHash(r.home.Token) {
		g := r.PeerGrant(token)
		if g == nil {
			return nil
		}
		life = g.Account
	}
	return &api.Grant{Account: life, Login: life, Attachments: life, Stamp: stamp, ByToken: true}
}

// TokenStamps implements auth.Tokens.
func (r *RootTokens) TokenStamps() []string {
	stamps := []string{tokenHash(r.home.Token)}
	for _, c := range r.state().Certificates {
		if c.TokenHash != "" {
			stamps = append(stamps, c.TokenHash)
		}
	}
	return stamps
}

// TokenWorks implements auth.Tokens.
func (r *RootTokens) TokenWorks(stamp string) bool {
	return stamp == tokenHash(r.home.Token) || r.accepts(stamp)
}
