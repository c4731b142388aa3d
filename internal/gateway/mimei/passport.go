package mimei

import (
	"context"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/mimei"
)

// A passport is a certificate by which a user logs in without a password: names and
// values as JSON, and the user's signature, both in base64url with a dot between.

// Names in a passport.
const (
	pptFor     = "CertFor" // forSelf, or an application
	pptUser    = "Userid"
	pptName    = "Name"
	pptCluster = "NodeId"
	pptExpires = "Expires"
	pptApp     = "App"
	pptMark    = "Mark" // of the user when it was signed

	forSelf     = "Self"
	maxPassport = 10 * 365 * 24 // hours
)

// sign makes a passport of a user for some hours.
func (s *Service) sign(ctx context.Context, u User, extra map[string]string, hours int) (string, error) {
	if hours <= 0 || hours > maxPassport {
		return "", fail(mimei.ErrArg, "%d hours: want 1 to %d", hours, maxPassport)
	}
	key, err := s.key(ctx, u.Name)
	if err != nil {
		return "", err
	}
	uid, err := s.uid(ctx, u.Name)
	if err != nil {
		return "", err
	}
	cluster, err := s.backend.Cluster(ctx)
	if err != nil {
		return "", err
	}
	m := map[string]any{pptFor: forSelf}
	for k, v := range extra {
		m[k] = v
	}
	m[pptUser], m[pptName], m[pptCluster], m[pptMark] = uid, u.Name, cluster.ID, markOf(key, u)
	m[pptExpires] = time.Now().Add(time.Duration(hours) * time.Hour).UTC()
	text, err := value.Marshal(m)
	if err != nil {
		return "", err
	}
	enc := base64.RawURLEncoding
	return enc.EncodeToString(text) + "." + enc.EncodeToString(ed25519.Sign(key, text)), nil
}

// markOf stands for the mark of a user, and tells nothing of it.
func markOf(key ed25519.PrivateKey, u User) string {
	mac := hmac.New(sha256.New, key.Seed())
	mac.Write([]byte(u.Mark))
	return digest(mac.Sum(nil))
}

// verify returns what a passport says, and its user. ErrAuth when it is not in force here.
func (s *Service) verify(ctx context.Context, ppt string) (says map[string]string, u User, err error) {
	bad := func(why string) error { return fail(mimei.ErrAuth, "the passport %s", why) }
	body, sig, _ := strings.Cut(ppt, ".")
	text, err := base64.RawURLEncoding.DecodeString(body)
	signature, serr := base64.RawURLEncoding.DecodeString(sig)
	if err != nil || serr != nil || len(signature) != ed25519.SignatureSize {
		return nil, u, bad("is not a passport")
	}
	x, err := maxValues.Unmarshal(text)
	m, ok := x.(map[string]any)
	if err != nil || !ok {
		return nil, u, bad("is not a passport")
	}
	name, _ := m[pptName].(string)
	key, err := s.key(ctx, name)
	if err != nil {
		return nil, u, err
	}
	if !ed25519.Verify(key.Public().(ed25519.PublicKey), text, signature) {
		return nil, u, bad("was not signed by its user here")
	}
	if until, _ := m[pptExpires].(time.Time); time.Now().After(until) {
		return nil, u, bad("ended on " + until.Format(time.DateTime))
	}
	says = map[string]string{}
	for k, v := range m {
		says[k] = fmt.Sprint(v)
	}
	u, err = s.backend.User(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || err == nil && says[pptMark] != markOf(key, u) {
		err = bad(fmt.Sprintf("has ended: user %q was removed, or has another password", name))
	}
	return says, u, err
}

// LoginWithPPT begins a session with a passport.
func (c calls) LoginWithPPT(ctx context.Context, ppt string) (*mimei.LoginReply, error) {
	m, u, err := c.s.verify(ctx, ppt)
	if err != nil {
		return nil, err
	}
	x := &session{uid: m[pptUser], name: u.Name, user: u, limited: m[pptFor] != forSelf}
	x.admin = u.Admin && !x.limited
	if x.app = m[pptApp]; x.app != "" && !u.Admin {
		author, err := c.s.authorOf(ctx, x.app)
		if err != nil {
			return nil, err
		}
		if author != x.uid { // users write their passports themselves
			x.app = ""
		}
	}
	return c.s.begin(x)
}

// authorOf returns the uid of who has made an application; "" if its id is no mid that
// is known here. Of the names of media anybody could take one.
func (s *Service) authorOf(ctx context.Context, app string) (string, error) {
	if !isDigest(app) {
		return "", nil
	}
	r, err := s.record(ctx, app)
	if errors.Is(err, mimei.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return r.Author, nil
}

// SignPPT makes a passport of the session's user that holds for some hours, with
// names and values of the caller's; "App" names an application, which counts for its
// author and for administrators. With a "CertFor" other than "Self" the sessions of the
// passport are no administrator's, and sign none.
func (c calls) SignPPT(ctx context.Context, sid string, m map[string]string, period int) (string, error) {
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	if x.limited {
		return "", fail(mimei.ErrRight, "the session's passport is not for %q, so it signs no others", forSelf)
	}
	ppt, err := c.s.sign(ctx, x.user, m, period)
	if err == nil {
		c.s.noteChange(ctx, nil, "sign a MiMei passport")
	}
	return ppt, err
}

// RequestService tells what the user of a passport may ask of this cluster: the terms of
// each service (GrantService).
func (c calls) RequestService(ctx context.Context, ppt string) (map[string]map[string]string, error) {
	m, _, err := c.s.verify(ctx, ppt)
	if err != nil {
		return nil, err
	}
	out := map[string]map[string]string{}
	for _, service := range []string{serviceMedia, serviceSync} {
		if out[service], err = c.s.terms(ctx, service, m[pptUser]); err != nil {
			return nil, err
		}
		out[service]["uid"] = m[pptUser]
	}
	return out, nil
}
