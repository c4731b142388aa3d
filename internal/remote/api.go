// Package remote keeps copies of media in an object store.
package remote

import (
	"context"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/remote/objstore"
)

// Key is the secret of an encrypted store: an age identity. It prints as a placeholder.
type Key struct{}

// GenerateKey returns a new random key.
func GenerateKey() (*Key, error) { return nil, atoll.ErrUnsupported }

// ParseKey reads the text of a key file, as Key.Secret or age-keygen writes it.
func ParseKey(text string) (*Key, error) { return nil, atoll.ErrUnsupported }

// Secret returns the key as one line of text.
func (k *Key) Secret() string { return "" }

// Fingerprint identifies the key, and may be shown.
func (k *Key) Fingerprint() string { return "" }

// Options configure Open.
type Options struct {
	// Key encrypts and authenticates everything. Exactly one of Key and Plaintext must be set.
	Key       *Key
	Plaintext bool
	// Create sets up an empty store, and checks that objects can be written, listed and deleted.
	Create bool
	// Memory bounds the buffers of each running operation, in bytes, and so its parallelism.
	Memory int64
}

// Remote is an opened store. Its methods may be called concurrently, from any number of processes.
type Remote struct{}

// Open checks the store and the key: ErrNotExist if the store was never set up, ErrIdentity for a
// wrong or missing key. The caller closes the store.
func Open(ctx context.Context, store objstore.Store, o Options) (*Remote, error) {
	return nil, atoll.ErrUnsupported
}

// Copy stores a version. It resumes an interrupted copy of the same Version, and returns the
// existing copy if the newest one is of that Version.
func (r *Remote) Copy(ctx context.Context, src Source, o CopyOptions) (CopyResult, error) {
	return CopyResult{}, atoll.ErrUnsupported
}

// List returns the copies of a medium, or of all for "", each medium's oldest first.
func (r *Remote) List(ctx context.Context, medium string) ([]Copy, error) {
	return nil, atoll.ErrUnsupported
}

// Stat returns one copy.
func (r *Remote) Stat(ctx context.Context, id string) (Copy, error) {
	return Copy{}, atoll.ErrUnsupported
}

// Restore writes the data of a copy to dst.
func (r *Remote) Restore(ctx context.Context, id string, dst Sink, o RestoreOptions) error {
	return atoll.ErrUnsupported
}

// Verify checks copies. If any is damaged it returns the result and ErrCorrupt, and notes the
// damage in the store, so that the next Copy sends those data again.
func (r *Remote) Verify(ctx context.Context, o VerifyOptions) (VerifyResult, error) {
	return VerifyResult{}, atoll.ErrUnsupported
}

// Forget removes a copy; Prune frees its space. It is no error if the copy is gone already.
func (r *Remote) Forget(ctx context.Context, id string) error { return atoll.ErrUnsupported }

// Retain forgets the copies of a medium that are older than its newest keep undamaged ones, and
// returns their IDs. keep is at least 1.
func (r *Remote) Retain(ctx context.Context, medium string, keep int) ([]string, error) {
	return nil, atoll.ErrUnsupported
}

// Prune frees the space that no copy needs.
func (r *Remote) Prune(ctx context.Context, o PruneOptions) (PruneResult, error) {
	return PruneResult{}, atoll.ErrUnsupported
}
