package signon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
)

// Options are what a Service needs.
type Options struct {
	Catalog *catalog.Catalog
	Keys    *crypt.Keyring // Keys protects the client secret.
	Net     host.Net       // Net reaches the provider.
	// Note records an event.
	Note func(context.Context, catalog.Event)
	// CheckName refuses a name that no new user may have.
	CheckName func(ctx context.Context, name string) error
}

// Service is single sign-on at one server. Its methods may be called concurrently.
type Service struct {
	opts  Options
	cat   *catalog.Catalog
	steps chan struct{} // This semaphore limits the steps of sign-ins, which anybody can ask for.
	hosts hostLimiter

	discovered atomic.Pointer[discovery]
	// unsaved has the checks that the catalog has not taken, by the names of their users. Their refresh tokens may be the only valid ones.
	unsaved sync.Map
}

var _ api.SignOn = (*Service)(nil)

// New returns a service. Its server must also call Run.
func New(o Options) *Service {
	return &Service{opts: o, cat: o.Catalog, steps: make(chan struct{}, maxSteps)}
}

// provider returns the present settings. They must not be changed.
func (s *Service) provider() (*catalog.Provider, error) {
	p := s.cat.State().Overrides.Provider
	if p == nil || p.Issuer == "" {
		return nil, api.WithHint(fmt.Errorf("the identity provider is not set: %w", atoll.ErrNotExist), `an administrator sets one with "atoll sso set"`)
	}
	return p, nil
}

// Label implements api.SignOn.
func (s *Service) Label() string {
	if p, err := s.provider(); err == nil {
		return labelOf(p)
	}
	return ""
}

func (s *Service) now() time.Time { return s.cat.Clock().Now().UTC() }

func (s *Service) note(ctx context.Context, level, user, text string) {
	s.opts.Note(ctx, catalog.Event{Kind: "security", Level: level, Object: user, Text: text})
}

// noteWrite records the event of a write that has ended with err, unless there is none or the write has certainly failed.
func (s *Service) noteWrite(ctx context.Context, level, user, text string, err error) {
	switch {
	case text == "":
	case err == nil:
		s.note(ctx, level, user, text)
	case errors.Is(err, atoll.ErrTimeout):
		s.note(ctx, level, user, text+"; storing that failed, and may have taken effect")
	}
}
