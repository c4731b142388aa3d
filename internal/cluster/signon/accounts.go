package signon

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	maxAccounts = 2000
	maxLogins   = 50 // A user's further login ends the oldest.
	maxTries    = 16 // This bounds the attempts to update a record that others change concurrently.

	noGroup = "the identity provider lists no group of the user that may enter"
)

// retryConflicts calls write until it does not fail with ErrConflict.
func retryConflicts(write func() error) (err error) {
	for range maxTries {
		if err = write(); !errors.Is(err, atoll.ErrConflict) {
			break
		}
	}
	return err
}

// newMark ends a user's sessions and connections, as a new password does for a local user.
func newMark(u *catalog.User) { u.Hash = "sso-" + rand.Text() }

// suspend refuses all credentials of a user. It returns the text of the event, or "" if nothing has changed.
func suspend(u *catalog.User, why string) (event string) {
	if u.SignOn.Suspended == why {
		return ""
	}
	u.SignOn.Suspended = why
	newMark(u)
	return "suspended, because " + why
}

// reject is suspend for a refusal that has lasted to the end of the grace period. It also ends the user's logins permanently.
func reject(u *catalog.User) (event string) {
	if len(u.SignOn.Logins) > 0 {
		u.SignOn.Logins, event = nil, "its passwords are deleted, because the identity provider has refused it until the end of the grace period"
	}
	return cmp.Or(suspend(u, signInEnded), event)
}

// assign gives a user the role that the provider has just confirmed. Its result is as that of suspend.
// A missing group may be a mistake in the settings, so it costs the logins only once the grace period is over.
func assign(u *catalog.User, r role, graceOver bool) (event string) {
	if graceOver && u.SignOn.Suspended == noGroup && len(u.SignOn.Logins) > 0 {
		u.SignOn.Logins, event = nil, "its passwords are deleted, because it has had no group for the grace period"
	}
	switch before := roleOf(*u); {
	case r == noRole:
		return cmp.Or(suspend(u, noGroup), event)
	case u.Suspended():
		event = fmt.Sprint("no longer suspended; the role is ", r)
		newMark(u)
	case r != before:
		event = fmt.Sprint("the identity provider has changed the role from ", before, " to ", r)
		if r < before {
			newMark(u)
		}
	}
	u.Admin, u.Viewer, u.SignOn.Suspended = r == adminRole, r == viewerRole, ""
	return event
}

// addLogin gives a user a new password.
func addLogin(u *catalog.User, now, end time.Time) (password string) {
	password = "atoll-" + rand.Text()
	sum := sha256.Sum256([]byte(password))
	logins := slices.DeleteFunc(u.SignOn.Logins, func(l catalog.Login) bool { return !now.Before(l.Expires) })
	logins = append(logins, catalog.Login{Sum: sum[:], Expires: end})
	u.SignOn.Logins = logins[max(0, len(logins)-maxLogins):]
	return password
}

// admit records a sign-in. If the person has lost all groups, it suspends the account and returns ErrDenied.
func (s *Service) admit(ctx context.Context, p *catalog.Provider, who person, refreshToken string, terminal bool) (api.SignedIn, error) {
	var result api.SignedIn
	var event string
	err := retryConflicts(func() error {
		event, result = "", api.SignedIn{User: fmt.Sprintf("%.100s", who.name), Role: who.role.String()}
		u, err := s.account(ctx, p, who)
		if err != nil {
			return err
		}
		check, err := s.cat.SignOnCheck(ctx, u.Name)
		if err != nil {
			return err
		}
		now := s.now()
		check = s.withUnsaved(u.Name, check)
		if refreshToken != "" || !check.UserCreated.Equal(u.Created) || check.ClientID != p.ClientID { // Some providers issue one only with the first consent.
			check.RefreshToken, check.ClientID = refreshToken, p.ClientID
		}
		if check.RefreshToken == "" && who.role != noRole && !p.AllowNoRefresh { // The person can take the scope out of the browser's URL.
			return api.WithHint(fmt.Errorf("%s, without which the cluster cannot ask about the user again: %w", noRefreshToken, atoll.ErrDenied),
				`allow offline access; or an administrator runs "atoll sso set --allow-no-refresh"`)
		}
		if u.SignOn.Suspended == signInEnded { // Only the refused token itself could show that the refusal was a mistake.
			u.SignOn.Logins = nil
		}
		result.User, event = u.Name, assign(&u, who.role, s.graceOver(p, check))
		check.Asked, check.Settings, check.Failure = now, p.Set, ""
		check.SignedIn, check.UserInfoClaim = now, who.userInfoClaim
		if who.role != noRole {
			check.Confirmed = now
		}
		if u.Rev == 0 {
			event = fmt.Sprintf("created as %s for the subject %q of %s", who.role, who.subject, p.Issuer)
		}
		if terminal && who.role != noRole {
			result.Expires = now.Add(p.LoginLife)
			result.Password = addLogin(&u, now, result.Expires)
		}
		return s.cat.SaveSignOn(ctx, u, event != "" || result.Password != "", &check)
	})
	ctx = api.WithCaller(ctx, api.Caller{Name: result.User})
	if s.noteWrite(ctx, "", result.User, event, err); err != nil {
		return api.SignedIn{User: result.User}, err
	}
	if who.role == noRole {
		return result, notAdmitted(p, who)
	}
	s.note(ctx, "", result.User, map[bool]string{true: "signed in from a terminal", false: "signed in at the console"}[terminal])
	return result, nil
}

func notAdmitted(p *catalog.Provider, who person) error {
	return api.WithHint(fmt.Errorf("%.100q is in no group that may use this cluster; the claim %q has %.60q: %w",
		who.name, p.GroupsClaim, who.groups[:min(len(who.groups), 10)], atoll.ErrDenied), "ask an administrator")
}

// account returns the user that is bound to a person. At the first sign-in it returns a new one, which is not stored yet.
func (s *Service) account(ctx context.Context, p *catalog.Provider, who person) (catalog.User, error) {
	users, err := s.cat.Users(ctx)
	if err != nil {
		return catalog.User{}, err
	}
	accounts, taken := 0, false
	for _, u := range users {
		taken = taken || strings.EqualFold(u.Name, who.name)
		if u.SignOn == nil {
			continue
		}
		if u.SignOn.Issuer == p.Issuer && u.SignOn.Subject == who.subject {
			return u, nil
		}
		accounts++
	}
	switch {
	case who.role == noRole:
		err = notAdmitted(p, who)
	case accounts >= maxAccounts:
		err = api.WithHint(fmt.Errorf("the cluster has %d users of single sign-on, which is the limit: %w", accounts, atoll.ErrDenied), "ask an administrator to remove some")
	case who.name == "":
		err = api.WithHint(fmt.Errorf("the identity provider sends no claim %q to name the user by, or has not verified that address: %w", p.NameClaim, atoll.ErrDenied),
			`an administrator chooses another with "atoll sso set --name-claim"`)
	case taken:
		err = nameTaken(who.name, "another user has it")
	default:
		err = s.checkName(ctx, who.name)
	}
	u := catalog.User{Name: who.name, Strict: true, Created: s.now(), SignOn: &catalog.SignOn{Issuer: p.Issuer, Subject: who.subject}}
	newMark(&u)
	return u, err
}

func nameTaken(name, why string) error {
	return api.WithHint(fmt.Errorf("the name %.100q is not available, because %s: %w", name, why, atoll.ErrDenied), "ask an administrator")
}

// checkName is stricter than the check of a local user's name, because at some providers people choose their own.
// Ownership goes by name, so a new user must not get one that is left from another.
func (s *Service) checkName(ctx context.Context, name string) error {
	if err := catalog.CheckUserName(name); err != nil {
		return nameTaken(name, `it is too long, or has "/", "@" or a control character`)
	}
	if err := s.opts.CheckName(ctx, name); errors.Is(err, atoll.ErrInvalid) {
		return nameTaken(name, "it is reserved, or some clients could not log in with it")
	} else if err != nil {
		return err
	}
	if _, err := s.cat.Entry(ctx, catalog.HomeOf(name)); err == nil {
		return nameTaken(name, "a medium or a directory has it")
	} else if !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	owns, err := s.cat.OwnsAnything(ctx, name)
	if owns {
		return nameTaken(name, "media of a former user still belong to it")
	}
	return err
}

// EndLogins implements api.SignOn.
func (s *Service) EndLogins(ctx context.Context, r *atollv1.EndLoginsRequest) (*atollv1.EndLoginsResponse, error) {
	_, err := s.endLogins(ctx, r.User, r.Password)
	return &atollv1.EndLoginsResponse{}, err
}

// SignOut implements api.SignOn. Its result does not reveal whether the user or the password exists.
func (s *Service) SignOut(ctx context.Context, login api.SignOut) error {
	if login.Password == "" {
		return invalid("sign out: the password is missing")
	}
	ended, err := s.endLogins(context.WithoutCancel(ctx), login.User, login.Password)
	if ended {
		s.noteWrite(api.WithCaller(ctx, api.Caller{Name: login.User}), "", login.User, "signed out from a terminal", err)
	}
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return nil
	}
	return err
}

// endLogins ends one password, or without one all of them and what they have opened. found reports whether there was anything to write.
func (s *Service) endLogins(ctx context.Context, name, password string) (found bool, err error) {
	sum := sha256.Sum256([]byte(password))
	err = retryConflicts(func() error {
		u, err := s.cat.User(ctx, name)
		if err != nil {
			return err
		}
		if u.SignOn == nil {
			return api.WithHint(invalid("user %q is a local user", u.Name), fmt.Sprintf("%q ends its connections", "atoll user passwd "+u.Name))
		}
		before := len(u.SignOn.Logins)
		u.SignOn.Logins = slices.DeleteFunc(u.SignOn.Logins, func(l catalog.Login) bool { return password == "" || bytes.Equal(l.Sum, sum[:]) })
		if password == "" {
			newMark(&u)
		} else if len(u.SignOn.Logins) == before { // Needless writes would compete with the user's suspension.
			return nil
		}
		found = true
		_, err = s.cat.UpdateUser(ctx, u)
		return err
	})
	return found, err
}
