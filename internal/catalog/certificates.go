package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Certificate is what the cluster knows of the certificates of a server or a user: of
// the newest one, and whether those that there are were revoked.
type Certificate struct {
	Server  string    `json:"server,omitempty"` // its id; or else
	User    string    `json:"user,omitempty"`
	Host    string    `json:"host,omitempty"` // of the server
	Issued  time.Time `json:"issued,omitzero"`
	Expires time.Time `json:"expires"`
	// By is the authority of the one that a server shows, Knows the next one that it is
	// ready for, by their hashes.
	By    string `json:"by,omitempty"`
	Knows string `json:"knows,omitempty"`
	// TokenHash lets the other servers accept root's token of this server.
	TokenHash string `json:"tokenHash,omitempty"`
	// BindsTokens says that the server accepts NBD access keys that are bound to a root token. Release 0.5.0 drops it at the server's start.
	BindsTokens bool `json:"bindsTokens,omitempty"`
	// Release and Level are those of the program that the server last started with. Older releases
	// drop both when they note their certificate, which they do at each start.
	Release string `json:"release,omitempty"`
	Level   int    `json:"level,omitempty"`
	// OnlyController says that the server's settings give it no other role. Retiring says that it is to be revoked once it
	// has none left. Release 0.5.0 drops both at the server's start.
	OnlyController bool `json:"onlyController,omitempty"`
	Retiring       bool `json:"retiring,omitempty"`
	// Revoked: what was issued until then is void. A server gets no new one; a user may.
	Revoked time.Time `json:"revoked,omitzero"`

	Rev int64 `json:"-"`
}

// Subject returns whose certificates these are: "server/ID" or "user/NAME".
func (c *Certificate) Subject() string {
	if c.Server != "" {
		return "server/" + c.Server
	}
	return "user/" + c.User
}

// Valid reports whether one was issued that was not revoked.
func (c *Certificate) Valid() bool {
	return c.Revoked.IsZero() || c.Server == "" && c.Issued.After(c.Revoked)
}

func decodeCertificate(kv KeyValue) (Certificate, error) {
	var c Certificate
	err := decode(kv, &c)
	c.Rev = kv.Mod
	return c, err
}

// NoteCertificate records that a certificate is issued, before it is given out, and
// returns when: that is later than n.Issued if others were revoked in the same second.
// ErrDenied for a server whose certificates were revoked. It forgets what has expired.
func (c *TrustRecords) NoteCertificate(ctx context.Context, n Certificate) (time.Time, error) {
	n.Issued = n.Issued.UTC().Truncate(time.Second)
	at := n.Issued
	_, err := c.changeCertificate(ctx, n, func(have *Certificate) (secrets bool, err error) {
		if n.Server != "" && !have.Revoked.IsZero() {
			return false, fmt.Errorf("it was revoked at %s: %w", have.Revoked.Format(time.DateTime), atoll.ErrDenied)
		}
		if n.Host != "" {
			have.Host = n.Host
		}
		if n.By != "" {
			have.By, have.Knows, have.TokenHash, have.BindsTokens = n.By, n.Knows, n.TokenHash, n.BindsTokens
			have.Release, have.Level, have.OnlyController = n.Release, n.Level, n.OnlyController
		}
		if at = n.Issued; !at.After(have.Revoked) {
			at = have.Revoked.Add(time.Second)
		}
		if at.After(have.Issued) {
			have.Issued = at
		}
		if n.Expires.After(have.Expires) {
			have.Expires = n.Expires.UTC()
		}
		return false, nil
	})
	return at, err
}

// RevokeCertificate makes all certificates void that a server or user has; until is the
// end of the last one that may be unknown. With those of a server go the secrets that
// all servers share. It returns when this process knows it.
func (c *TrustRecords) RevokeCertificate(ctx context.Context, n Certificate, until time.Time) (Certificate, error) {
	return c.changeCertificate(ctx, n, func(have *Certificate) (secrets bool, err error) {
		have.Revoked = now().UTC().Truncate(time.Second)
		if have.Issued.After(have.Revoked) { // by a clock that is ahead
			have.Revoked = have.Issued
		}
		if until.After(have.Expires) {
			have.Expires = until.UTC()
		}
		return n.Server != "", nil
	})
}

func (c *TrustRecords) changeCertificate(ctx context.Context, n Certificate, change func(*Certificate) (secrets bool, err error)) (Certificate, error) {
	ctx, done := bound(ctx)
	defer done()
	key := certPrefix + n.Subject()
	have, err := retryRacesFor(func() (have Certificate, err error) {
		rev, err := c.readOptional(ctx, key, &have)
		if err != nil {
			return have, err
		}
		if rev == 0 {
			have.Server, have.User = n.Server, n.User
		}
		secrets, err := change(&have)
		if err != nil {
			return have, err
		}
		w := c.mark()
		t := Txn{If: []Cmp{{Key: key, Rev: rev}}, Then: []Op{{Key: key, Value: encode(w, have)}}, Read: []string{key}}
		if secrets {
			if err := c.dropSecrets(ctx, &t); err != nil {
				return have, err
			}
		}
		res, err := c.applyToState(ctx, w, t)
		have.Rev = res.Rev
		return have, err
	})
	if err != nil {
		return Certificate{}, fmt.Errorf("certificate of %s: %w", n.Subject(), err)
	}
	return have, c.dropCertificates(ctx)
}

// keepExpired is how long certificates are listed that have expired: clocks differ.
const keepExpired = 24 * time.Hour

// dropCertificates forgets those that have expired, but none that was revoked: the clock may be wrong.
func (c *TrustRecords) dropCertificates(ctx context.Context) error {
	for subject, old := range c.State().Certificates {
		if !c.clock.Read().Passed(old.Issued, old.Expires.Add(keepExpired)) || !old.Revoked.IsZero() {
			continue
		}
		key := certPrefix + subject
		if err := c.deleteAt(ctx, key, old.Rev); err != nil {
			return fmt.Errorf("forget certificate of %s, which has expired: %w", subject, err)
		}
	}
	return nil
}
