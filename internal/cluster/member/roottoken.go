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
	"github.com/atollstore/atoll/internal/catalog"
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

// RootTokens decides which servers' root tokens count here, and ends their grants when they no longer do.
type RootTokens struct {
	home  *Home
	state func() *catalog.State

	mu sync.Mutex            // mu guards by, and is held while a token is checked, so that no review misses a grant.
	by map[string]tokenGrant // by has a grant for each token of another server that was used here, by its hash.
}

type tokenGrant struct {
	grant *api.Grant
	end   context.CancelFunc
}

// PeerGrant returns the grant of another server's root token, or nil if token is none. TokenGrant adds the stamp.
func (r *RootTokens) PeerGrant(token string) *api.Grant {
	hash := tokenHash(token)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.accepts(hash) {
		return nil
	}
	if _, ok := r.by[hash]; !ok {
		life, end := context.WithCancel(context.Background())
		r.by[hash] = tokenGrant{&api.Grant{Account: life, Login: life, Attachments: life}, end}
	}
	return r.by[hash].grant
}

// review ends the grants of tokens that are no longer accepted.
func (r *RootTokens) review() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for hash, g := range r.by {
		if !r.accepts(hash) {
			g.end()
			delete(r.by, hash)
		}
	}
}

// accepts reports whether hash is that of another server's token. A token counts while its server has a valid
// certificate, which lies in the same directory and grants as much. During a rotation, either CA may have signed that.
// It ends with the server's last role. A restored catalog may not know of that end, so until access is resumed the server must run.
func (r *RootTokens) accepts(hash string) bool {
	st, self := r.state(), r.home.Identity.Member()
	trusted := []string{self.CAHash(), st.Authorities.Signing.Hash, st.Authorities.Former.Hash}
	for _, c := range st.Certificates {
		if hash != "" && c.Server != self.ID() && subtle.ConstantTimeCompare([]byte(c.TokenHash), []byte(hash)) == 1 {
			ended := st.Retired(c) || st.AccessPause.Total() && !st.RolesOf(c.Server).Running
			return !ended && c.Valid() && time.Now().Before(c.Expires) && c.By != "" && slices.Contains(trusted, c.By)
		}
	}
	return false
}
