package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// CarriedKey is an access key on its way to another cluster, as JSON in encrypted stores and
// mirrors. It has the secret in plain text. Fields may be added.
type CarriedKey struct {
	ID          string    `json:"id"`
	Secret      string    `json:"secret"`
	User        string    `json:"user"`
	ReadOnly    bool      `json:"readOnly,omitempty"`
	Bucket      string    `json:"bucket,omitempty"`
	BucketOwner string    `json:"bucketOwner,omitempty"`
	Prefix      string    `json:"prefix,omitempty"`
	Created     time.Time `json:"created,omitzero"`
	Expires     time.Time `json:"expires,omitzero"`
}

// Usable reports whether a client can sign requests with the key now, given the record of its user. One whose bucket
// was deleted is not: another cluster would take it for a key of the bucket that has the name by now.
func (k *AccessKey) Usable(u User) bool {
	return !k.Standby && !k.BucketDeleted && !k.Expired(now()) && k.BelongsTo(u)
}

// Carried returns the key for another cluster. It may fail with crypt.ErrKey.
func (k *AccessKey) Carried(ring *crypt.Keyring) (CarriedKey, error) {
	secret, err := k.Secret(ring)
	return CarriedKey{
		ID: k.ID, Secret: secret, User: k.User, ReadOnly: k.ReadOnly, Bucket: k.Bucket, BucketOwner: k.BucketOwner, Prefix: k.Prefix,
		Created: k.Created, Expires: k.Expires,
	}, err
}

// Expired reports whether the key's time has passed.
func (k CarriedKey) Expired() bool { return !k.Expires.IsZero() && !now().Before(k.Expires) }

func (k CarriedKey) check() error {
	validLimits := len(k.Bucket) <= maxElement && len(k.BucketOwner) <= maxElement && len(k.Prefix) <= MaxKeyPrefix
	if checkCredentials(k.ID, k.Secret) != nil || !validLimits {
		return fmt.Errorf("its ID, secret or limits are malformed: %w", atoll.ErrInvalid)
	}
	return CheckUserName(k.User)
}

func (k CarriedKey) record() AccessKey {
	return AccessKey{
		ID: k.ID, Stored: []byte(k.Secret), User: k.User, ReadOnly: k.ReadOnly, Bucket: k.Bucket, BucketOwner: k.BucketOwner, Prefix: k.Prefix,
		Created: k.Created, Expires: k.Expires,
	}
}

// KeyImport adds the access keys of another cluster. It reads the existing ones only once, and is
// for one goroutine.
type KeyImport struct {
	cat     *AccessKeyRecords
	ring    *crypt.Keyring
	have    map[string]AccessKey
	perUser map[string]int
}

// ImportKeys begins an import.
func (c *AccessKeyRecords) ImportKeys(ctx context.Context, ring *crypt.Keyring) (*KeyImport, error) {
	keys, err := c.AccessKeys(ctx)
	in := &KeyImport{cat: c, ring: ring, have: map[string]AccessKey{}, perUser: map[string]int{}}
	for _, k := range keys {
		in.have[k.ID] = k
		in.perUser[k.User]++
	}
	return in, err
}

// Has reports whether the cluster has a key with an ID, other than on standby.
func (in *KeyImport) Has(id string) bool { return in.have[id].ID != "" && !in.have[id].Standby }

// Add gives a key to its user u, unless the cluster has it. review comes from PauseAccess.
func (in *KeyImport) Add(ctx context.Context, carried CarriedKey, u User, review string) error {
	if in.Has(carried.ID) {
		return nil
	}
	k, standby := carried.record(), in.have[carried.ID]
	k.UserCreated, k.Rev, k.Mirrors, k.Review = u.Created, standby.Rev, standby.Mirrors, review
	return in.put(ctx, carried, k)
}

// AddStandby records a key that a mirror brings, which clients can use after ActivateAccessKey. A
// key that came another way stays as it is.
func (in *KeyImport) AddStandby(ctx context.Context, carried CarriedKey, mirror string) error {
	old, exists := in.have[carried.ID]
	if exists && len(old.Mirrors) == 0 {
		return nil
	}
	reused := exists && !old.Created.Equal(carried.Created) // The ID was imported again, perhaps with another secret.
	if reused && !slices.Contains(old.Mirrors, mirror) {
		return fmt.Errorf("access key %.20q: another mirror has brought a different key with this ID: %w", carried.ID, atoll.ErrInvalid)
	}
	k := old
	if !exists || reused || old.User != carried.User { // The bucket has a new owner, and an administrator's key follows it.
		k = carried.record()
		k.Standby, k.Rev, k.Mirrors = true, old.Rev, old.Mirrors
	} else if slices.Contains(old.Mirrors, mirror) {
		return nil
	}
	if !slices.Contains(k.Mirrors, mirror) {
		k.Mirrors = append(slices.Clone(k.Mirrors), mirror)
	}
	return in.put(ctx, carried, k)
}

func (in *KeyImport) put(ctx context.Context, carried CarriedKey, k AccessKey) error {
	err := errors.Join(carried.check(), in.cat.admit(k.User))
	isNew := k.Rev == 0
	if isNew && (len(in.have) >= maxAccessKeys || in.perUser[k.User] >= maxUserAccessKeys) {
		err = fmt.Errorf("a user may have %d and the cluster %d; revoke some: %w", maxUserAccessKeys, maxAccessKeys, atoll.ErrTooLarge)
	}
	if err == nil {
		err = in.cat.putAccessKey(ctx, k, in.ring)
	}
	if err != nil {
		return fmt.Errorf("access key %.20q: %w", k.ID, err)
	}
	in.have[k.ID] = k
	if isNew {
		in.perUser[k.User]++
	}
	return nil
}

// ActivateAccessKey gives a key on standby to its user u. It returns ErrConflict if the key has changed since it was read.
func (c *AccessKeyRecords) ActivateAccessKey(ctx context.Context, k AccessKey, u User, ring *crypt.Keyring) error {
	k.Standby, k.UserCreated = false, u.Created
	if err := c.putAccessKey(ctx, k, ring); err != nil {
		return fmt.Errorf("activate access key %s: %w", k.ID, err)
	}
	return nil
}

// DetachAccessKey notes that a mirror no longer brings a key. If no other does, the key is removed
// unless keep is set. It returns ErrConflict if the key has changed since it was read.
func (c *AccessKeyRecords) DetachAccessKey(ctx context.Context, k AccessKey, mirror string, keep bool, ring *crypt.Keyring) error {
	k.Mirrors = slices.DeleteFunc(slices.Clone(k.Mirrors), func(id string) bool { return id == mirror })
	if len(k.Mirrors) == 0 && !keep {
		return c.removeAccessKey(ctx, k)
	}
	if err := c.putAccessKey(ctx, k, ring); err != nil {
		return fmt.Errorf("update access key %s: %w", k.ID, err)
	}
	return nil
}
