package auth

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Tokens describes the servers' root tokens, by their api.Grant.Stamp. Its methods do not wait.
type Tokens interface {
	// TokenStamps lists all that are known, including some that have ended.
	TokenStamps() []string
	// TokenWorks reports whether this server accepts one now.
	TokenWorks(stamp string) bool
}

var errTokenEnded = fmt.Errorf("the root token that has fetched the key has ended: %w", atoll.ErrDenied)

// BindKeys replaces the keys in a volume's addresses by keys that last only as long as the caller's grant. The primary
// cannot issue those, because a forwarded call does not name its user. Root on the socket and names without a record keep
// plain keys, and so does a root token while some server cannot check its keys. A grantee never gets a plain key,
// and gets the server's socket, whose clients may do everything, only if there is no other address.
func (l *Service) BindKeys(ctx context.Context, who api.Caller, v *atollv1.Volume) error {
	if err := l.addLoopbackKeys(ctx, who, v); err != nil {
		return err
	}
	owns := FromCaller(who).May(Manage, v.Owner)
	if !owns && slices.ContainsFunc(v.Urls, func(address string) bool { return !isSocket(address) }) {
		RemoveSockets(v)
	}
	for i, address := range v.Urls {
		at := strings.LastIndex(address, "@@") + len("@@")
		hasKey := at >= len("@@") && IsKey(address[at:])
		if !hasKey || who.Grant != nil && who.Grant.ByToken && !l.allServersBindTokens() {
			continue
		}
		stamp, err := l.callersStamp(ctx, who)
		if stamp == "" && !owns {
			RemoveKeys(v)
		}
		if err != nil || stamp == "" {
			return err
		}
		id, err := atoll.ParseMediumID(v.Id)
		if err == nil {
			err = l.loadKeys(ctx)
		}
		if err != nil {
			return err
		}
		v.Urls[i] = address[:at] + l.Keys.issue(catalog.Medium{ID: id, Owner: v.Owner}, time.Now().Add(KeyLife), stamp)
	}
	return nil
}

// addLoopbackKeys gives plain keys to a caller whose account NBD on loopback may not trust, and takes away the
// socket, which it cannot open. The primary cannot do that, because it does not see the caller's connection.
func (l *Service) addLoopbackKeys(ctx context.Context, who api.Caller, v *atollv1.Volume) error {
	peer := api.PeerOf(ctx)
	// A user of this machine can also have logged in at its public address, where the account is unknown.
	untrusted := !peer.Trusted && (peer.Loopback || peer.Address != "" && !who.Root)
	lacksKey := func(address string) bool {
		u, err := url.Parse(address)
		return !isSocket(address) && !strings.Contains(address, "@@") && (peer.Loopback || err == nil && atoll.Loopback(u.Hostname()))
	}
	if !untrusted || who.Member != "" || !slices.ContainsFunc(v.Urls, lacksKey) {
		return nil
	}
	id, err := atoll.ParseMediumID(v.Id)
	if err != nil {
		return nil // Only a medium of this cluster has keys.
	}
	if err := l.loadKeys(ctx); err != nil {
		return err
	}
	RemoveSockets(v)
	for i, address := range v.Urls {
		if lacksKey(address) {
			v.Urls[i] += "@@" + l.Keys.Issue(catalog.Medium{ID: id, Owner: v.Owner}, time.Now().Add(KeyLife))
		}
	}
	return nil
}

// loadKeys reads the secret of keys when it is first needed. A server whose clients are all trusted never needs it.
func (l *Service) loadKeys(ctx context.Context) error {
	if l.Keys.secret.Load() != nil {
		return nil
	}
	return l.Keys.Load(ctx, l.cat)
}

func (l *Service) allServersBindTokens() bool {
	st := l.cat.State()
	for _, p := range st.Processes {
		own := catalog.Certificate{Server: p.Member}
		if p.API != "" && !st.Certificates[own.Subject()].BindsTokens {
			return false
		}
	}
	return true
}

// callersStamp returns the stamp for a caller's keys, or "". Curve's gateway passes only a name.
func (l *Service) callersStamp(ctx context.Context, who api.Caller) (string, error) {
	if who.Grant != nil {
		return who.Grant.Stamp, nil
	}
	if who.Root {
		return "", nil
	}
	u, err := l.cat.User(ctx, who.Name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return "", nil
	}
	return stampOf(u), err
}

// keyRight is findRight for a volume's key: a plain one, that of a root token that still works, or that of a user who may still take the action.
func (l *Service) keyRight(ctx context.Context, key string, act Action, what string, rec catalog.Medium) (Right, error) {
	if err := l.loadKeys(ctx); err != nil {
		return Right{}, err
	}
	now := time.Now()
	if l.Keys.opens(rec, key, now, "") {
		return Right{}.to(act, rec), nil
	}
	if l.Tokens != nil {
		for _, stamp := range l.Tokens.TokenStamps() {
			if l.Keys.opens(rec, key, now, stamp) && l.Tokens.TokenWorks(stamp) {
				return Right{token: stamp}.to(act, rec), nil
			}
		}
	}
	users, err := l.users(ctx)
	if err != nil {
		return Right{}, err
	}
	for _, u := range users {
		who, err := Admit(u.Name, &u)
		if err == nil && who.Can(Read, MediumObject(rec)) && l.Keys.opens(rec, key, now, stampOf(u)) {
			_, _, attachments := termsOf(u)
			return attachments.right().to(act, rec), who.decide(act, false, what, rec)
		}
	}
	return Right{}, api.WithHint(fmt.Errorf("the key was revoked, has expired or is not for %s %q: %w", what, rec.Name, atoll.ErrDenied),
		fmt.Sprintf("%q prints a URL with a new key", "atoll volume url "+rec.Name))
}

// RemoveKeys takes the keys out of a volume's addresses.
func RemoveKeys(v *atollv1.Volume) {
	for i, address := range v.Urls {
		v.Urls[i], _, _ = strings.Cut(address, "@@")
	}
}

// RemoveSockets takes those of a volume's addresses away at which the server trusts every client.
func RemoveSockets(v *atollv1.Volume) { v.Urls = slices.DeleteFunc(v.Urls, isSocket) }

func isSocket(address string) bool { return strings.HasPrefix(address, "nbd+unix:") }

// PreferKeys puts a volume's address with a key first. A connection to the socket would not end with the caller's access.
func PreferKeys(v *atollv1.Volume) {
	if i := slices.IndexFunc(v.Urls, func(address string) bool { return strings.Contains(address, "@@") }); i > 0 {
		v.Urls[0], v.Urls[i] = v.Urls[i], v.Urls[0]
	}
}
