package catalog

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// From format level 8 on, single sign-on keeps these records:
//
//	state/overrides, "provider"   Provider
//	signon/secret                 the provider's client secret, stored like that of an access key; no backup has it
//	user/<name>, "signOn"         SignOn
//	signon/check/<name>           SignOnCheck
const (
	keyClientSecret = root + "signon/secret"
	checkPrefix     = root + "signon/check/"

	// clientSecretID takes the place of an access key's ID, and so binds the wrapped key to this record.
	clientSecretID = "client secret"
)

// Provider is the OpenID Connect provider at which users sign in. It has no secret. One that was removed keeps only Set.
type Provider struct {
	Set      time.Time `json:"set"` // The time tells one version of the settings from the next.
	Issuer   string    `json:"issuer,omitempty"`
	ClientID string    `json:"clientID,omitempty"`
	CA       string    `json:"ca,omitempty"` // These certificates, in PEM, replace the system's.
	Label    string    `json:"label,omitempty"`
	// ConsoleURLs are the origins to which the provider may send browsers back.
	ConsoleURLs []string `json:"consoleURLs,omitempty"`
	Scopes      []string `json:"scopes,omitempty"`
	NameClaim   string   `json:"nameClaim,omitempty"`
	GroupsClaim string   `json:"groupsClaim,omitempty"`
	// Admins, Users and Viewers are values of GroupsClaim.
	Admins  []string `json:"admins,omitempty"`
	Users   []string `json:"users,omitempty"`
	Viewers []string `json:"viewers,omitempty"`

	Recheck   time.Duration `json:"recheck,omitempty"`   // The provider is asked about each account this often.
	Grace     time.Duration `json:"grace,omitempty"`     // An account works this long without an answer.
	LoginLife time.Duration `json:"loginLife,omitempty"` // A sign-in and its Login last this long.

	AllowNoRefresh bool `json:"allowNoRefresh,omitempty"` // A sign-in needs no refresh token.
}

// SignOn binds a user to an account at a provider. Such a user is strict, and its Hash is a random mark that matches
// no password. A new mark ends what a new password ends.
type SignOn struct {
	Issuer  string `json:"issuer"`
	Subject string `json:"subject"`
	// Suspended says why no credential of the user is accepted. It is empty while they are.
	Suspended string  `json:"suspended,omitempty"`
	Logins    []Login `json:"logins,omitempty"`
}

// Login is a random password that a user has got by signing in from a terminal.
type Login struct {
	Sum     []byte    `json:"sum"` // This is the password's SHA-256.
	Expires time.Time `json:"expires"`
}

// Suspended reports whether every credential of the user must be refused.
func (u *User) Suspended() bool { return u.SignOn != nil && u.SignOn.Suspended != "" }

// Account returns the issuer and the subject of a user of single sign-on, and "" for a local user. Unlike a name, which
// people may choose themselves, it stands for the same person in every cluster.
func (u *User) Account() string {
	if u.SignOn == nil {
		return ""
	}
	return AccountOf(u.SignOn.Issuer, u.SignOn.Subject)
}

// AccountOf returns User.Account for a subject of an issuer. MiMei derives IDs from it, so it never changes.
func AccountOf(issuer, subject string) string {
	return fmt.Sprintf("%d:%s %s", len(issuer), issuer, subject)
}

// SignOnCheck is the state of the leader's questions about a user. It changes often, so it is not part of the user's record.
type SignOnCheck struct {
	UserCreated  time.Time `json:"userCreated"`            // The time tells the user from a later one of the same name.
	RefreshToken string    `json:"refreshToken,omitempty"` // The provider accepts it only with the client secret.
	ClientID     string    `json:"clientID,omitempty"`     // RefreshToken was issued to this client.
	Confirmed    time.Time `json:"confirmed,omitzero"`     // The provider last admitted the user then.
	Asked        time.Time `json:"asked,omitzero"`
	Settings     time.Time `json:"settings,omitzero"` // This was Provider.Set when the user was last asked about.
	Failure      string    `json:"failure,omitempty"` // It says why the last question got no clear answer.
	Rev          int64     `json:"-"`

	// Release 0.5.0 drops these two fields.
	SignedIn      time.Time `json:"signedIn,omitzero"`
	UserInfoClaim string    `json:"userInfoClaim,omitempty"` // The UserInfo endpoint has had the groups in this claim since then.
}

// SetProvider replaces the provider and its client secret. A provider without an issuer removes both.
func (c *UserRecords) SetProvider(ctx context.Context, p Provider, secret string, ring *crypt.Keyring) error {
	ctx, done := bound(ctx)
	defer done()
	err := retryRaces(func() error {
		var o Overrides
		rev, err := c.readOptional(ctx, keyOverrides, &o)
		if err != nil {
			return fmt.Errorf("read the cluster's settings: %w", err)
		}
		o.Provider = &p
		w := c.mark()
		t := Txn{If: []Cmp{{Key: keyOverrides, Rev: rev}}, Then: []Op{{Key: keyOverrides, Value: encode(w, o)}}, Read: []string{keyOverrides}}
		if p.Issuer == "" {
			t.Then = append(t.Then, Op{Key: keyClientSecret, Delete: true})
		} else if err := c.addClientSecret(ctx, &t, w, AccessKey{ID: clientSecretID, Stored: []byte(secret)}, ring); err != nil {
			return err
		}
		_, err = c.applyToState(ctx, w, t)
		return err
	})
	return wrapf(err, "record the identity provider")
}

// addClientSecret has a transaction store the secret, wrapped with the cluster's present key if there is one.
func (c *UserRecords) addClientSecret(ctx context.Context, t *Txn, w string, k AccessKey, ring *crypt.Keyring) error {
	e, err := c.Encryption(ctx)
	if err == nil {
		err = k.wrap(ring, e.Key)
	}
	if err != nil {
		return fmt.Errorf("encrypt the client secret: %w", err)
	}
	t.If = append(t.If, Cmp{Key: keyEncryption, Rev: e.Rev})
	t.Then = append(t.Then, Op{Key: keyClientSecret, Value: encode(w, k)})
	return nil
}

// wrapClientSecret wraps the secret, if there is one, with the cluster's present key. It may fail with errRaced.
func (c *UserRecords) wrapClientSecret(ctx context.Context, ring *crypt.Keyring, present crypt.KeyID) error {
	var k AccessKey
	rev, err := c.readOptional(ctx, keyClientSecret, &k)
	if err != nil || rev == 0 || k.Key.KeyID() == present {
		return err
	}
	ctx, done := bound(ctx)
	defer done()
	w, t := c.mark(), Txn{If: []Cmp{{Key: keyClientSecret, Rev: rev}}, Read: []string{keyClientSecret}}
	if err := c.addClientSecret(ctx, &t, w, k, ring); err != nil {
		return err
	}
	_, err = c.apply(ctx, w, t)
	return err
}

// ClientSecret returns the secret that belongs to p. It returns ErrConflict if p was replaced, and ErrNotExist
// after a restore of the catalog.
func (c *UserRecords) ClientSecret(ctx context.Context, p *Provider, ring *crypt.Keyring) (string, error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, keyOverrides, keyClientSecret)
	var o Overrides
	var k AccessKey
	if err == nil {
		err = decode(got[0], &o)
	}
	switch {
	case err != nil:
	case o.Provider == nil || !o.Provider.Set.Equal(p.Set):
		err = atoll.ErrConflict
	case got[1].Mod == 0:
		err = atoll.ErrNotExist
	default:
		err = decode(got[1], &k)
	}
	if err != nil {
		return "", fmt.Errorf("read the client secret: %w", err)
	}
	return k.Secret(ring)
}

// SignOnCheck returns the record under a user's name, which is empty if there is none.
func (c *UserRecords) SignOnCheck(ctx context.Context, name string) (check SignOnCheck, err error) {
	if check.Rev, err = c.readOptional(ctx, checkPrefix+name, &check); err != nil {
		return SignOnCheck{}, fmt.Errorf("read the last check of user %q: %w", name, err)
	}
	return check, nil
}

// SignOnChecks returns all records by the names of their users.
func (c *UserRecords) SignOnChecks(ctx context.Context) (map[string]SignOnCheck, error) {
	ctx, done := bound(ctx)
	defer done()
	kvs, _, err := c.scan(ctx, checkPrefix, "", 0)
	checks := make(map[string]SignOnCheck, len(kvs))
	for i := 0; i < len(kvs) && err == nil; i++ {
		check := SignOnCheck{Rev: kvs[i].Mod}
		err = decode(kvs[i], &check)
		checks[strings.TrimPrefix(kvs[i].Key, checkPrefix)] = check
	}
	if err != nil {
		return nil, fmt.Errorf("list the checks of users: %w", err)
	}
	return checks, nil
}

// SaveSignOn replaces a user's check and updates check.Rev. With withUser it also replaces the user's record, or creates
// it if u.Rev is 0. It returns ErrConflict if a record that it replaces has changed since it was read.
func (c *UserRecords) SaveSignOn(ctx context.Context, u User, withUser bool, check *SignOnCheck) error {
	if u.Rev == 0 {
		if err := cmp.Or(CheckUserName(u.Name), c.admit(Root)); err != nil {
			return fmt.Errorf("record user %q: %w", u.Name, err)
		}
	}
	ctx, done := bound(ctx)
	defer done()
	check.UserCreated = u.Created
	w, key := c.mark(), checkPrefix+u.Name
	t := Txn{If: []Cmp{{Key: key, Rev: check.Rev}}, Then: []Op{{Key: key, Value: encode(w, check)}}, Read: []string{key}}
	if withUser {
		t.If = append(t.If, Cmp{Key: userKey(u.Name), Rev: u.Rev})
		t.Then = append(t.Then, Op{Key: userKey(u.Name), Value: encode(w, u)})
	}
	res, err := c.apply(ctx, w, t)
	if err != nil {
		return fmt.Errorf("record user %q: %w", u.Name, err)
	}
	check.Rev = res.Rev
	return nil
}

// RemoveSignOnCheck deletes the record of a user who is gone, unless it has changed since it was read at rev.
func (c *UserRecords) RemoveSignOnCheck(ctx context.Context, name string, rev int64) error {
	ctx, done := bound(ctx)
	defer done()
	if err := c.deleteAt(ctx, checkPrefix+name, rev); err != nil {
		return fmt.Errorf("remove the last check of user %q: %w", name, err)
	}
	return nil
}
