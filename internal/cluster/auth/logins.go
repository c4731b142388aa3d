package auth

import (
	"context"
	"crypto/rand"
	"sync"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
)

// Service authenticates and authorizes users. It remembers which passwords were right, so that the cost of checking one
// is paid once for each password and server. Only a keyed hash under a key of this process is kept. Hashing is bounded:
// it takes 19 MiB each time.
type Service struct {
	// Keys opens volumes for whoever has their address.
	Keys Keys
	// Note records an event. It may be replaced before the first login.
	Note func(context.Context, catalog.Event)
	// Tokens may be set before the first login. Without it, no key of a root token opens a volume.
	Tokens Tokens

	lifetimes lifetimes
	holders   *holders
	users     func(context.Context) ([]catalog.User, error)

	// Names without a password have a table of their own, so that invented ones cannot displace the records of users.
	guesses, unknownNames guesses

	cat      *catalog.Catalog
	identity *pki.Identity
	key      [32]byte
	hash     chan struct{} // This semaphore limits concurrent password hashing.
	mu       struct {
		sync.Mutex
		verified map[string]digest // The key is the user's name.
	}
}

const (
	MaxHashing = 2
	maxLogins  = 10000
)

// New checks passwords against the users in cat, and certificates against the CAs of identity.
func New(cat *catalog.Catalog, identity *pki.Identity) *Service {
	l := &Service{cat: cat, identity: identity, hash: make(chan struct{}, MaxHashing)}
	l.users, l.holders, l.lifetimes.by = cat.Users, newHolders(cat), map[terms]context.Context{}
	l.Note = func(context.Context, catalog.Event) {}
	rand.Read(l.key[:])
	l.mu.verified = map[string]digest{}
	return l
}

// Verify checks a password as u.Verify does, and caches a success. After wrong passwords it waits (guesses).
func (l *Service) Verify(ctx context.Context, u catalog.User, password string) error {
	if u.Paused { // Nobody learns whether an old password is right.
		return ErrPaused
	}
	if u.SignOn != nil {
		return l.verifyLogin(ctx, u, password)
	}
	now := l.digestOf(u.Hash, password)
	known := func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return u.Hash != "" && l.mu.verified[u.Name] == now
	}
	var err error
	if known() {
		err = l.Attempt(ctx, u.Name, password, true)
	} else {
		err = l.attempt(ctx, &l.guesses, u.Name, now, func() error {
			return l.Hashing(ctx, u.Name, func() error {
				if known() { // Concurrent requests of one client need only one hash.
					return nil
				}
				return u.Verify(password)
			})
		})
	}
	if err != nil {
		return err
	}
	api.Authenticated(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.verified) >= maxLogins {
		clear(l.mu.verified)
	}
	l.mu.verified[u.Name] = now
	return nil
}
