package member

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
)

// tokenHash hashes the secret in root's token. The part before it changes with the CA.
func tokenHash(token string) string {
	secret := token[strings.LastIndexByte(token, ':')+1:]
	if secret == "" {
		return ""
	}
	sum := sha256.Sum256([]byte("atoll root token 1\n" + secret))
	return hex.EncodeToString(sum[:])
}

// tokenGrants has a grant for each token of another server that was used here, by its hash.
type tokenGrants struct {
	mu sync.Mutex // mu guards by, and is held while a token is checked, so that no review misses a grant.
	by map[string]tokenGrant
}

type tokenGrant struct {
	grant *api.Grant
	end   context.CancelFunc
}

// PeerGrant returns the grant of another server's root token, or nil if token is none. TokenGrant adds the stamp.
func (s *Membership) PeerGrant(token string) *api.Grant {
	hash := tokenHash(token)
	s.tokens.mu.Lock()
	defer s.tokens.mu.Unlock()
	if !s.acceptsToken(hash) {
		return nil
	}
	if _, ok := s.tokens.by[hash]; !ok {
		life, end := context.WithCancel(context.Background())
		s.tokens.by[hash] = tokenGrant{&api.Grant{Account: life, Login: life, Attachments: life}, end}
	}
	return s.tokens.by[hash].grant
}

// reviewTokens ends the grants of tokens that are no longer accepted.
func (s *Membership) reviewTokens() {
	s.tokens.mu.Lock()
	defer s.tokens.mu.Unlock()
	for hash, g := range s.tokens.by {
		if !s.acceptsToken(hash) {
			g.end()
			delete(s.tokens.by, hash)
		}
	}
}

// acceptsToken reports whether hash is that of another server's token. A token counts while its server has a valid
// certificate, which lies in the same directory and grants as much. During a rotation, either CA may have signed that.
// It ends with the server's last role. A restored catalog may not know of that end, so until access is resumed the server must run.
func (s *Membership) acceptsToken(hash string) bool {
	st, self := s.cat.State(), s.home.Identity.Member()
	trusted := []string{self.CAHash(), st.Authorities.Signing.Hash, st.Authorities.Former.Hash}
	for _, c := range st.Certificates {
		if hash != "" && c.Server != self.ID() && subtle.ConstantTimeCompare([]byte(c.TokenHash), []byte(hash)) == 1 {
			ended := st.Retired(c) || st.AccessPause.Total() && !st.RolesOf(c.Server).Running
			return !ended && c.Valid() && time.Now().Before(c.Expires) && c.By != "" && slices.Contains(trusted, c.By)
		}
	}
	return false
}
