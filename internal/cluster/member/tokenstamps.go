package member

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
)

// The NBD access keys that a root token fetches are bound to its stamp, which is its hash, and end with the token.

// TokenGrant returns the grant of any server's root token, or nil if token is none.
func (s *Membership) TokenGrant(token string) *api.Grant {
	life, stamp := context.Background(), tokenHash(token) // This server's own token lasts as long as the process.
	if stamp == "" {
		return nil
	}
	if stamp != tokenHash(s.home.Token) {
		g := s.PeerGrant(token)
		if g == nil {
			return nil
		}
		life = g.Account
	}
	return &api.Grant{Account: life, Login: life, Attachments: life, Stamp: stamp, ByToken: true}
}

// TokenStamps implements auth.Tokens.
func (s *Membership) TokenStamps() []string {
	stamps := []string{tokenHash(s.home.Token)}
	for _, c := range s.cat.State().Certificates {
		if c.TokenHash != "" {
			stamps = append(stamps, c.TokenHash)
		}
	}
	return stamps
}

// TokenWorks implements auth.Tokens.
func (s *Membership) TokenWorks(stamp string) bool {
	return stamp == tokenHash(s.home.Token) || s.acceptsToken(stamp)
}
