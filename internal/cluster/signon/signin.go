package signon

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	maxSteps = 16              // A server works on this many steps of sign-ins at a time.
	stepWait = 5 * time.Second // A further step waits this long for a slot.

	discoveryLife = time.Minute // Sign-ins begin with the same metadata of the provider for this long.

	forConsole = "console"
	forPasting = "paste"
)

// flow is a sign-in that has begun. Its client keeps it as the text "RECEIVER RANDOM ORIGIN". The state, the nonce and
// the PKCE verifier are hashes of that text and of the provider, so whoever sees the browser's addresses cannot finish
// the sign-in, and a code never goes to another provider. Forging a text gains nothing, since anybody may begin a sign-in.
type flow struct {
	receiver, origin       string
	state, nonce, verifier string
}

func parseFlow(p *catalog.Provider, text string) (flow, error) {
	parts := strings.Split(text, " ")
	if len(parts) != 3 {
		return flow{}, errOtherFlow
	}
	if !slices.Contains(p.ConsoleURLs, parts[2]) {
		return flow{}, api.WithHint(invalid("single sign-on is not set up for the address %.100q", parts[2]), "open the console at "+p.ConsoleURLs[0])
	}
	derive := func(purpose string) string {
		sum := sha256.Sum256(fmt.Appendf(nil, "atoll sign-in 1 %s %q %q %q", purpose, p.Issuer, p.ClientID, text))
		return base64.RawURLEncoding.EncodeToString(sum[:])
	}
	return flow{receiver: parts[0], origin: parts[2], state: parts[0] + "-" + derive("state"), nonce: derive("nonce"), verifier: derive("verifier")}, nil
}

var errOtherFlow = fmt.Errorf("this answer belongs to another sign-in; sign in again: %w", atoll.ErrDenied)

// step waits for a slot, and returns the provider and a context. The caller must call done with the
// step's result, unless there is an error.
func (s *Service) step(ctx context.Context) (_ context.Context, p *catalog.Provider, done func(error), err error) {
	if p, err = s.provider(); err != nil {
		return nil, nil, nil, err
	}
	wait, cancel := context.WithTimeout(ctx, stepWait)
	defer cancel()
	release := s.hosts.take(wait)
	if release == nil {
		return nil, nil, nil, api.WithHint(fmt.Errorf("%d other sign-ins from your address are in progress: %w", maxHostSteps, atoll.ErrBusy), "retry in a moment")
	}
	select {
	case s.steps <- struct{}{}:
		ctx, end := context.WithCancel(ctx)
		return ctx, p, func(result error) {
			end()
			<-s.steps
			if errors.Is(result, errGrantRefused) {
				time.AfterFunc(refusalPause, release)
			} else {
				release()
			}
		}, nil
	case <-wait.Done():
		release()
		return nil, nil, nil, api.WithHint(fmt.Errorf("%d other sign-ins wait for the identity provider: %w", maxSteps, atoll.ErrBusy), "retry in a moment")
	}
}

// discovery is a client whose context has ended. It can still make authorization URLs.
type discovery struct {
	client *client
	at     time.Time
}

// recentClient is connect for a caller that makes no request.
func (s *Service) recentClient(ctx context.Context, p *catalog.Provider) (*client, error) {
	if d := s.discovered.Load(); d != nil && d.client.settings.Set.Equal(p.Set) && time.Since(d.at) < discoveryLife {
		return d.client, nil
	}
	c, err := s.connect(ctx, p)
	if err == nil {
		s.discovered.Store(&discovery{c, time.Now()})
	}
	return c, err
}

// Begin implements api.SignOn.
func (s *Service) Begin(ctx context.Context, start api.SignInStart) (api.SignInFlow, error) {
	ctx, p, done, err := s.step(ctx)
	if err != nil {
		return api.SignInFlow{}, err
	}
	defer done(nil)
	receiver, origin := forConsole, start.Origin
	if origin == "" {
		receiver, origin = forPasting, p.ConsoleURLs[0]
		if start.Port != 0 {
			receiver = fmt.Sprint(start.Port)
		}
	}
	text := strings.Join([]string{receiver, rand.Text(), origin}, " ")
	f, err := parseFlow(p, text)
	if err != nil {
		return api.SignInFlow{}, err
	}
	c, err := s.recentClient(ctx, p)
	if err != nil {
		return api.SignInFlow{}, err
	}
	return api.SignInFlow{URL: c.authorizationURL(f), State: f.state, Flow: text}, nil
}

// Finish implements api.SignOn.
func (s *Service) Finish(ctx context.Context, answer api.SignInAnswer) (_ api.SignedIn, err error) {
	ctx, p, done, err := s.step(ctx)
	if err != nil {
		return api.SignedIn{}, err
	}
	defer func() { done(err) }()
	f, err := parseFlow(p, answer.Flow)
	if err != nil {
		return api.SignedIn{}, err
	}
	if answer.State != f.state || answer.Code == "" {
		return api.SignedIn{}, errOtherFlow
	}
	c, err := s.connect(ctx, p)
	if err != nil {
		return api.SignedIn{}, err
	}
	who, refreshToken, err := c.redeem(ctx, f, answer.Code)
	if err != nil {
		return api.SignedIn{}, err
	}
	// A client that hangs up must not leave it unclear what was stored.
	return s.admit(context.WithoutCancel(ctx), p, who, refreshToken, f.receiver != forConsole)
}
