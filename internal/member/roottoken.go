package member

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"strings"
	"time"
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

// IsPeerToken reports whether token is root's at another server. It counts for as long as that server's certificate,
// which lies in the same directory and grants as much: until that expires, is revoked, or its CA is replaced.
func (s *Membership) IsPeerToken(token string) bool {
	hash, self := tokenHash(token), s.home.Identity.Member()
	for _, c := range s.cat.State().Certificates {
		if hash != "" && c.Server != self.ID() && subtle.ConstantTimeCompare([]byte(c.TokenHash), []byte(hash)) == 1 {
			return c.Valid() && time.Now().Before(c.Expires) && c.By == self.CAHash()
		}
	}
	return false
}
