package signon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	maxAsking = 8 // The leader asks about this many users at a time.
	// stopWait is how long a stopping server still waits for answers. A lost answer can cost a user the refresh token.
	stopWait = 2 * time.Second

	noProvider     = "its identity provider was removed or replaced"
	otherClient    = "the cluster has another client ID than at the user's last sign-in"
	signInEnded    = "the identity provider has ended the sign-in"
	graceEnded     = "the identity provider has not confirmed the user within the grace period"
	signInTooOld   = "the user has not signed in for the login life"
	noRefreshToken = "the identity provider has issued no refresh token"
)

// roundPause returns the time between two searches for users who are due.
func roundPause(p *catalog.Provider) time.Duration {
	if p.Issuer == "" {
		return time.Minute
	}
	return min(max(p.Recheck/10, time.Second), 30*time.Second)
}

// Run asks the provider about its users while this server leads, until ctx ends.
func (s *Service) Run(ctx context.Context, jobs *periodic.Runner, leads func() bool) {
	var settings, last time.Time
	for range retry.Every(ctx, time.Second) {
		p := s.cat.State().Overrides.Provider
		if p == nil || p.Set.Equal(settings) && time.Since(last) < roundPause(p) {
			continue
		}
		settings, last = p.Set, time.Now()
		_ = jobs.Run(ctx, periodic.Job{ // The runner records a failure.
			Name: "check users at the identity provider", If: leads, Run: func(ctx context.Context) error { return s.round(ctx, p, leads) },
		})
	}
}

// account is a user of single sign-on with its last check.
type account struct {
	user  catalog.User
	check catalog.SignOnCheck
}

// accounts returns all users of single sign-on, and by name the checks that are left of removed users.
func (s *Service) accounts(ctx context.Context) (all []account, stale map[string]catalog.SignOnCheck, err error) {
	checks, err := s.cat.SignOnChecks(ctx) // Read first, so that a user who is created meanwhile leaves no stale check.
	if err != nil {
		return nil, nil, err
	}
	users, err := s.cat.Users(ctx)
	for _, u := range users {
		if u.SignOn == nil {
			continue
		}
		check := s.withUnsaved(u.Name, checks[u.Name])
		if !check.UserCreated.Equal(u.Created) {
			check = catalog.SignOnCheck{Rev: check.Rev}
		}
		all = append(all, account{u, check})
		delete(checks, u.Name)
	}
	return all, checks, err
}

// graceOver reports whether the grace period has passed since a user was last confirmed. A jump of the clock does not count.
func (s *Service) graceOver(p *catalog.Provider, check catalog.SignOnCheck) bool {
	return s.cat.Clock().Read().Passed(check.Confirmed, check.Confirmed.Add(p.Grace))
}

// mustSignIn reports whether a user's last sign-in is older than the login life. Some providers learn of a change of
// groups only at a sign-in, and would otherwise confirm the user for ever.
func (s *Service) mustSignIn(p *catalog.Provider, check catalog.SignOnCheck) bool {
	return !check.SignedIn.IsZero() && s.cat.Clock().Read().Passed(check.SignedIn, check.SignedIn.Add(p.LoginLife))
}

// withUnsaved returns a user's stored check, with the refresh token that should have replaced its own, if there is one.
func (s *Service) withUnsaved(name string, stored catalog.SignOnCheck) catalog.SignOnCheck {
	value, _ := s.unsaved.Load(name)
	if lost, ok := value.(catalog.SignOnCheck); ok && lost.Rev == stored.Rev {
		stored.RefreshToken, stored.Asked = lost.RefreshToken, time.Time{} // It is due immediately.
	} else if ok && lost.Rev < stored.Rev {
		s.unsaved.CompareAndDelete(name, value)
	}
	return stored
}

// barred returns why the provider must not be asked about an account with the present settings, or "".
func (s *Service) barred(p *catalog.Provider, a account) string {
	switch {
	case a.user.SignOn.Issuer != p.Issuer:
		return noProvider
	case a.check.RefreshToken != "" && a.check.ClientID != p.ClientID: // A refusal would cost the user's passwords.
		return otherClient
	case s.mustSignIn(p, a.check):
		return signInTooOld
	}
	return ""
}

// due reports whether a round has anything to do for an account.
func (s *Service) due(p *catalog.Provider, a account) bool {
	switch since := s.now().Sub(a.check.Asked); {
	case s.barred(p, a) != "":
		return !a.user.Suspended()
	case a.user.Suspended() && a.check.RefreshToken == "":
		return false
	case !a.user.Suspended() && s.graceOver(p, a.check):
		return true
	default: // A time in the future comes from a wrong clock.
		return !a.check.Settings.Equal(p.Set) || since >= p.Recheck-roundPause(p) || since < -maxSkew
	}
}

// round checks the users who are due. It also fails while the provider answers about nobody, so that the operators
// hear of it before the grace period ends.
func (s *Service) round(ctx context.Context, p *catalog.Provider, leads func() bool) error {
	all, stale, err := s.accounts(ctx)
	if err != nil {
		return err
	}
	asking, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopWait, cancel) })()
	connect := sync.OnceValues(func() (*client, error) { return s.connect(asking, p) })
	var group errgroup.Group
	group.SetLimit(maxAsking)
	for name, check := range stale {
		s.unsaved.Delete(name)
		group.Go(func() error { return s.cat.RemoveSignOnCheck(ctx, name, check.Rev) })
	}
	for i := range all {
		if present := s.cat.State().Overrides.Provider; ctx.Err() != nil || !leads() || present == nil || !present.Set.Equal(p.Set) {
			break
		}
		if s.due(p, all[i]) {
			group.Go(func() error { return s.recheck(asking, p, connect, &all[i]) })
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(a account) bool { return s.barred(p, a) != "" || a.check.RefreshToken == "" })
	onePersonLeft := len(all) == 1 && all[0].user.SignOn.Suspended == signInEnded // The refusal of several may be an outage.
	if len(all) > 0 && !onePersonLeft && !slices.ContainsFunc(all, func(a account) bool { return a.check.Failure == "" }) {
		return errors.New(all[0].check.Failure)
	}
	return nil
}

// recheck asks about one account, and updates it in the catalog and in place.
func (s *Service) recheck(ctx context.Context, p *catalog.Provider, connect func() (*client, error), a *account) error {
	if why := s.barred(p, *a); why != "" {
		return s.save(ctx, a, func(u *catalog.User) string { return suspend(u, why) })
	}
	a.check.Asked, a.check.Settings = s.now(), p.Set
	who, err := person{}, errors.New(noRefreshToken)
	if a.check.RefreshToken != "" {
		var c *client
		if c, err = connect(); err == nil {
			// Many providers accept a refresh token only once. This write keeps a former leader from using it too, and
			// shows that the catalog can store the next one.
			if err := s.cat.SaveSignOn(ctx, a.user, false, &a.check); err != nil {
				return unlessConflict(err)
			}
			who, a.check.RefreshToken, err = c.refresh(ctx, a.user.SignOn.Subject, a.check)
		}
	}
	now, graceOver := s.now(), s.graceOver(p, a.check)
	if a.check.Confirmed.After(now) { // A clock that was ahead must not prolong the grace period.
		a.check.Confirmed = now
	}
	if a.check.SignedIn.IsZero() || a.check.SignedIn.After(now) { // Release 0.5.0 does not record it.
		a.check.SignedIn = now
	}
	switch {
	case err == nil:
		if a.check.Failure, a.check.UserInfoClaim = "", who.userInfoClaim; who.role != noRole {
			a.check.Confirmed = now
		}
		return s.save(ctx, a, func(u *catalog.User) string { return assign(u, who.role, graceOver) })
	case errors.Is(err, errGrantRefused) && !graceOver: // Keycloak also refuses while it cannot reach its directory.
		a.check.Failure = withoutKind(err)
		return s.save(ctx, a, func(u *catalog.User) string { return suspend(u, signInEnded) })
	case errors.Is(err, errGrantRefused):
		a.check.RefreshToken, a.check.Failure = "", ""
		return s.save(ctx, a, func(u *catalog.User) string { return reject(u) })
	}
	a.check.Failure = withoutKind(err)
	return s.save(ctx, a, func(u *catalog.User) string {
		if u.Suspended() || !graceOver {
			return ""
		}
		return suspend(u, graceEnded)
	})
}

// save stores an account's check, and its user if change returns an event. A sign-in that came between wins.
func (s *Service) save(ctx context.Context, a *account, change func(*catalog.User) (event string)) (err error) {
	defer func() {
		if err != nil && a.check.RefreshToken != "" {
			s.unsaved.Store(a.user.Name, a.check)
		}
	}()
	for range maxTries {
		event := change(&a.user)
		err := s.cat.SaveSignOn(ctx, a.user, event != "", &a.check)
		s.noteWrite(ctx, map[bool]string{true: "warn"}[a.user.Suspended()], a.user.Name, event, err)
		if !errors.Is(err, atoll.ErrConflict) {
			return err
		}
		stored, err := s.cat.SignOnCheck(ctx, a.user.Name)
		if err != nil || stored.Rev != a.check.Rev {
			return err
		}
		u, err := s.cat.User(ctx, a.user.Name)
		if errors.Is(err, atoll.ErrNotExist) || err == nil && (u.SignOn == nil || !u.Created.Equal(a.user.Created)) {
			return nil
		}
		if err != nil {
			return err
		}
		a.user = u
	}
	return fmt.Errorf("record the check of user %q: %w", a.user.Name, atoll.ErrConflict)
}

// unlessConflict drops the error of a claim that has lost against another change. The next round tries again.
func unlessConflict(err error) error {
	if errors.Is(err, atoll.ErrConflict) {
		return nil
	}
	return err
}

// withoutKind returns an error's text for people, without the name of its kind at the end.
func withoutKind(err error) string {
	text := err.Error()
	for _, kind := range []error{atoll.ErrUnavailable, atoll.ErrDenied, atoll.ErrInvalid} {
		text = strings.TrimSuffix(text, ": "+kind.Error())
	}
	return text
}
