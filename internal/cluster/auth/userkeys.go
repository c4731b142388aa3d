package auth

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// BindKeys replaces the keys in a volume's addresses by keys that last only as long as the caller's grant. The primary
// cannot issue those, because a forwarded call does not name its user. Root's token and names without a record keep
// plain keys, and so does every owner while some server does not support bound keys. A grantee never gets a plain key.
func (l *Service) BindKeys(ctx context.Context, who api.Caller, v *atollv1.Volume) error {
	owns := FromCaller(who).May(Manage, v.Owner)
	for i, address := range v.Urls {
		at := strings.LastIndex(address, "@@") + len("@@")
		hasKey := at >= len("@@") && IsKey(address[at:])
		if !hasKey || owns && !l.allServersBindKeys() {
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
		if err == nil && l.Keys.secret.Load() == nil { // This server's own NBD gateway asks for no keys.
			err = l.Keys.Load(ctx, l.cat)
		}
		if err != nil {
			return err
		}
		v.Urls[i] = address[:at] + l.Keys.issue(catalog.Medium{ID: id, Owner: v.Owner}, time.Now().Add(KeyLife), stamp)
	}
	return nil
}

func (l *Service) allServersBindKeys() bool {
	for _, p := range l.cat.State().Processes {
		if p.API != "" && !p.BindsKeys {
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

// permitKey is Permit for a credential's key: a plain one, or that of a user who may still take the action.
func (l *Service) permitKey(ctx context.Context, c Credential, act Action, what string, rec catalog.Medium) error {
	now := time.Now()
	if l.Keys.opens(rec, c.key, now, "") {
		return nil
	}
	users, err := l.users(ctx)
	if err != nil {
		return err
	}
	for _, u := range users {
		if !PrincipalOf(u).Can(Read, MediumObject(rec)) || !l.Keys.opens(rec, c.key, now, stampOf(u)) {
			continue
		}
		_, _, attachments := termsOf(u)
		if !PrincipalOf(u).May(act, rec.Owner) {
			return l.permitGrantee(ctx, u, attachments, c, act, what, rec)
		}
		l.grant(c, attachments)
		return nil
	}
	return api.WithHint(fmt.Errorf("the key was revoked, has expired or is not for %s %q: %w", what, rec.Name, atoll.ErrDenied),
		fmt.Sprintf("%q prints a URL with a new key", "atoll volume url "+rec.Name))
}

// RemoveKeys takes the keys out of a volume's addresses.
func RemoveKeys(v *atollv1.Volume) {
	for i, address := range v.Urls {
		v.Urls[i], _, _ = strings.Cut(address, "@@")
	}
}
