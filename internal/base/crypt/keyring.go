package crypt

import (
	"crypto/rand"
	"fmt"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ErrKey says that a cluster key is missing or wrong (EN4). Its kind is atoll.ErrDenied.
var ErrKey error = keyError{}

type keyError struct{}

func (keyError) Error() string { return "encryption key missing or wrong" }
func (keyError) Unwrap() error { return atoll.ErrDenied }

// Keyring holds a server's cluster keys. A nil one has none. Its methods may be called
// concurrently.
type Keyring struct {
	// Observe, if set before the first use, sees what the keys of media encrypt.
	Observe Observer

	mu     sync.Mutex
	listed []KeyID
	keys   map[KeyID]*ClusterKey
}

// NewKeyring returns a keyring with the given keys, at least one.
func NewKeyring(keys ...*ClusterKey) *Keyring {
	r := &Keyring{keys: map[KeyID]*ClusterKey{}}
	r.Set(keys)
	return r
}

// Set installs the keys that the source lists now. Keys that it listed earlier stay usable, so that a mistake
// in the source does not stop a running server.
func (r *Keyring) Set(keys []*ClusterKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.listed = nil
	for _, k := range keys {
		r.listed, r.keys[k.ID()] = append(r.listed, k.ID()), k
	}
}

// IDs returns the keys that their source listed last, the preferred one first.
func (r *Keyring) IDs() []KeyID {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.listed)
}

func (r *Keyring) find(id KeyID) (*ClusterKey, error) {
	if r == nil {
		return nil, fmt.Errorf("cluster key %s is needed, and this server has no --key-file or --key-command: %w", id, ErrKey)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if k := r.keys[id]; k != nil {
		return k, nil
	}
	return nil, fmt.Errorf("cluster key %s is needed, and this server has only %s: %w", id, r.listed, ErrKey)
}

// Require returns ErrKey unless the keyring has all the given keys.
func (r *Keyring) Require(ids ...KeyID) error {
	for _, id := range ids {
		if _, err := r.find(id); err != nil {
			return err
		}
	}
	return nil
}

// Generate creates a random key for a medium and returns it wrapped with the given cluster key.
func (r *Keyring) Generate(medium atoll.MediumID, with KeyID) (Wrapped, error) {
	k, err := r.find(with)
	if err != nil {
		return nil, err
	}
	secret := make([]byte, KeySize)
	defer clear(secret)
	rand.Read(secret)
	return k.wrap(medium, secret), nil
}

func (r *Keyring) secret(medium atoll.MediumID, w Wrapped) ([]byte, error) {
	if err := w.check(); err != nil {
		return nil, err
	}
	k, err := r.find(w.KeyID())
	if err != nil {
		return nil, err
	}
	return k.unwrap(medium, w)
}

// Unwrap verifies a medium's key and prepares it. It may fail with ErrKey.
func (r *Keyring) Unwrap(medium atoll.MediumID, w Wrapped) (*MediumKey, error) {
	secret, err := r.secret(medium, w)
	if err != nil {
		return nil, err
	}
	defer clear(secret)
	return &MediumKey{block: newAES(secret), observe: r.Observe}, nil
}

// Rewrap returns the same key of a medium, wrapped with another cluster key. It may fail with ErrKey.
func (r *Keyring) Rewrap(medium atoll.MediumID, w Wrapped, with KeyID) (Wrapped, error) {
	k, err := r.find(with)
	if err != nil {
		return nil, err
	}
	secret, err := r.secret(medium, w)
	if err != nil {
		return nil, err
	}
	defer clear(secret)
	return k.wrap(medium, secret), nil
}
