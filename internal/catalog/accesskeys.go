package catalog

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// An access key is this record under /atoll/1/s3key/<id>, from format level 6 on:
//
//	id            20 characters: "AT" and base32; if imported, from level 7 on, 3 to 128 characters
//	user          whose it is; userCreated tells that user from a later one of the same name
//	readOnly      these three limit it, and may be absent
//	bucket
//	prefix
//	bucketOwner   the user who must own the bucket; package migrate adds it to the keys of release 0.3.0
//	bucketId      the medium that is the bucket, whatever its name is by now; release 0.5.0 neither writes nor reads it
//	mirrors       the IDs of the mirrors that have brought it from another cluster; from level 7 on
//	standby       none of those has been promoted since, so it is not accepted; from level 7 on
//	onlyBuckets   the IDs of the only media that a key without bucket reaches; release 0.5.0 neither writes nor reads it
//	review        ties it to a pause of access; release 0.5.0 neither writes nor reads it
//	created       times; without expires it lasts until it is revoked
//	expires
//	secret        in base64: 40 hexadecimal digits (8 to 128 bytes if imported), or with key these sealed by AES-256-GCM
//	key           in base64: a key of its own, wrapped like a medium's. The first 8 bytes of
//	              the ID's SHA-256 stand for the medium.
const (
	accessKeyPrefix = root + "s3key/"

	// These constants limit the access keys of one user and of the cluster.
	maxUserAccessKeys = 1000
	maxAccessKeys     = 10_000

	// An ID has 20 characters and a secret 40, as clients expect.
	accessKeyIDLength = 20
	accessKeyAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
	accessSecretBytes = 20
)

// MaxKeyPrefix is the length of the longest key of an object.
const MaxKeyPrefix = 1024

// AccessKey lets an S3 client act as a user. A signature is checked with the secret itself, so
// that cannot be stored as a hash.
type AccessKey struct {
	ID   string `json:"id"`
	User string `json:"user"`
	// UserCreated tells the user from a later one of the same name.
	UserCreated time.Time `json:"userCreated"`
	ReadOnly    bool      `json:"readOnly,omitempty"`
	Bucket      string    `json:"bucket,omitempty"`
	Prefix      string    `json:"prefix,omitempty"`
	Created     time.Time `json:"created"`
	Expires     time.Time `json:"expires,omitzero"`
	// BucketOwner must own Bucket, so that the key does not reach another user who takes that name.
	BucketOwner string `json:"bucketOwner,omitempty"`
	// BucketID ties the key to one medium. Without it, the key is for the medium that has the name, or first gets it.
	BucketID atoll.MediumID `json:"bucketId,omitempty"`
	// BucketDeleted says that this medium is in the trash or gone.
	BucketDeleted bool `json:"-"`
	// Mirrors has the IDs of the mirrors that have brought the key. It is on Standby until one is promoted.
	Mirrors []string `json:"mirrors,omitempty"`
	Standby bool     `json:"standby,omitempty"`
	// OnlyBuckets, unless empty, confines a key that a promotion has given to a user who may only share its user's name.
	OnlyBuckets []atoll.MediumID `json:"onlyBuckets,omitempty"`
	// Review is the AccessPause.Only under which the key was restored.
	Review string `json:"review,omitempty"`
	// Stored is the secret. If Key is set, it is sealed with that key, which the cluster's key wraps.
	Stored []byte        `json:"secret"`
	Key    crypt.Wrapped `json:"key,omitempty"`
	Rev    int64         `json:"-"`
}

// Expired reports whether the key's time has passed.
func (k *AccessKey) Expired(now time.Time) bool { return !k.Expires.IsZero() && !now.Before(k.Expires) }

// BelongsTo reports whether the key was made for this very user.
func (k *AccessKey) BelongsTo(u User) bool {
	return k.User == u.Name && (u.Name == Root || k.UserCreated.Equal(u.Created))
}

// binding takes the place of a medium's ID in the wrapped key, and so ties that to this record.
func (k *AccessKey) binding() atoll.MediumID {
	sum := sha256.Sum256([]byte(k.ID))
	return atoll.MediumID(binary.BigEndian.Uint64(sum[:]))
}

// Secret returns the key's secret. It may fail with crypt.ErrKey.
func (k *AccessKey) Secret(ring *crypt.Keyring) (string, error) {
	if len(k.Key) == 0 {
		return string(k.Stored), nil
	}
	secret, err := ring.Unseal(k.binding(), k.Key, k.Stored)
	if err != nil {
		return "", fmt.Errorf("decrypt access key %s: %w", k.ID, err)
	}
	return string(secret), nil
}

// wrap protects the secret with a cluster key, unless with is empty.
func (k *AccessKey) wrap(ring *crypt.Keyring, with crypt.KeyID) (err error) {
	switch {
	case with == "":
	case len(k.Key) > 0:
		k.Key, err = ring.Rewrap(k.binding(), k.Key, with)
	default:
		if k.Key, err = ring.Generate(k.binding(), with); err == nil {
			k.Stored, err = ring.Seal(k.binding(), k.Key, k.Stored)
		}
	}
	return err
}

// CreateAccessKey records a key with the user and limits of k, and returns it with its new ID and secret.
// It forgets the keys that have expired.
func (c *AccessKeyRecords) CreateAccessKey(ctx context.Context, k AccessKey, ring *crypt.Keyring) (_ AccessKey, secret string, err error) {
	ctx, done := bound(ctx)
	defer done()
	if err := c.admitAccessKey(ctx, k.User); err != nil {
		return AccessKey{}, "", fmt.Errorf("create an access key for user %q: %w", k.User, err)
	}
	var random [accessKeyIDLength + accessSecretBytes]byte
	rand.Read(random[:])
	k.ID = ("AT" + base32.NewEncoding(accessKeyAlphabet).EncodeToString(random[:accessKeyIDLength]))[:accessKeyIDLength]
	secret = hex.EncodeToString(random[accessKeyIDLength:])
	k.Stored, k.Key, k.Rev, k.Created = []byte(secret), nil, 0, c.now()
	if err := retryRaces(func() error { return c.putAccessKey(ctx, k, ring) }); err != nil {
		return AccessKey{}, "", fmt.Errorf("create an access key for user %q: %w", k.User, err)
	}
	k.Stored = nil
	return k, secret, nil
}

func (c *AccessKeyRecords) admitAccessKey(ctx context.Context, user string) error {
	keys, err := c.AccessKeys(ctx)
	if err != nil {
		return err
	}
	all, own := 0, 0
	for _, k := range keys {
		if now := c.clock.Read(); k.Expired(now.Now) {
			if !now.Passed(k.Created, k.Expires) {
				continue
			}
			if err := c.removeAccessKey(ctx, k); err != nil {
				return err
			}
			continue
		}
		all++
		if k.User == user {
			own++
		}
	}
	if all >= maxAccessKeys || own >= maxUserAccessKeys {
		return fmt.Errorf("a user may have %d and the cluster %d; revoke some: %w", maxUserAccessKeys, maxAccessKeys, atoll.ErrTooLarge)
	}
	return c.admit(user)
}

// putAccessKey replaces the record that was read at k.Rev, wrapped with the cluster's present key.
// It returns errRaced if either has changed.
func (c *AccessKeyRecords) putAccessKey(ctx context.Context, k AccessKey, ring *crypt.Keyring) error {
	e, err := c.Encryption(ctx)
	if err == nil {
		err = k.wrap(ring, e.Key)
	}
	if err != nil {
		return err
	}
	ctx, done := bound(ctx)
	defer done()
	w, key := c.mark(), accessKeyPrefix+k.ID
	t := Txn{If: []Cmp{{Key: key, Rev: k.Rev}, {Key: keyEncryption, Rev: e.Rev}}, Then: []Op{{Key: key, Value: encode(w, k)}}, Read: []string{key}}
	_, err = c.apply(ctx, w, t)
	return err
}

// UpdateAccessKey replaces the record that was read at k.Rev, or returns ErrConflict. It needs no cluster key,
// so the secret must be as it was read.
func (c *AccessKeyRecords) UpdateAccessKey(ctx context.Context, k AccessKey) error {
	ctx, done := bound(ctx)
	defer done()
	_, err := c.putAt(ctx, accessKeyPrefix+k.ID, k.Rev, k)
	return wrapf(err, "update access key %s", k.ID)
}

// WrapAccessKeys wraps every access key and the client secret with the cluster's present key, if it has one.
func (c *AccessKeyRecords) WrapAccessKeys(ctx context.Context, ring *crypt.Keyring) error {
	err := retryRaces(func() error {
		e, err := c.Encryption(ctx)
		if err != nil || e.Key == "" {
			return err
		}
		keys, err := c.AccessKeys(ctx)
		for i := 0; i < len(keys) && err == nil; i++ {
			if keys[i].Key.KeyID() == e.Key {
				continue
			}
			if err = c.putAccessKey(ctx, keys[i], ring); err != errRaced {
				err = wrapf(err, "wrap access key %s", keys[i].ID)
			}
		}
		if err != nil {
			return err
		}
		return c.users.wrapClientSecret(ctx, ring, e.Key)
	})
	return wrapf(err, "wrap the access keys")
}

// AccessKey returns the record of a key, also of an expired one. A key that is missing or on standby is ErrNotExist.
func (c *AccessKeyRecords) AccessKey(ctx context.Context, id string) (k AccessKey, err error) {
	missing := fmt.Errorf("access key %.20q: %w", id, atoll.ErrNotExist) // A secret in the place of the ID is cut short.
	if !validAccessKeyID(id) {
		return k, missing
	}
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, accessKeyPrefix+id)
	if err != nil {
		return k, fmt.Errorf("find access key %.20s: %w", id, err)
	}
	if got[0].Mod == 0 {
		return k, missing
	}
	k.Rev = got[0].Mod
	if err = decode(got[0], &k); k.Standby {
		return AccessKey{}, missing
	}
	one := []AccessKey{k}
	if err == nil {
		err = c.findBuckets(ctx, one)
	}
	return one[0], err
}

// AccessKeys returns all keys, also those on standby, ordered by their IDs.
func (c *AccessKeyRecords) AccessKeys(ctx context.Context) ([]AccessKey, error) {
	keys, err := c.storedAccessKeys(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.findBuckets(ctx, keys); err != nil {
		return nil, fmt.Errorf("list access keys: %w", err)
	}
	return keys, nil
}

// storedAccessKeys is AccessKeys with the names that the buckets had when the keys were written.
func (c *AccessKeyRecords) storedAccessKeys(ctx context.Context) ([]AccessKey, error) {
	ctx, done := bound(ctx)
	defer done()
	keys, err := c.readAll(ctx, Scan{Prefix: accessKeyPrefix}, func(kv KeyValue) (AccessKey, error) {
		k, err := decodeAs[AccessKey](kv)
		k.Rev = kv.Mod
		return k, err
	})
	return keys, wrapf(err, "list access keys")
}

// removeAccessKey deletes a key that has ended only here, so that no mirror takes it for revoked.
func (c *AccessKeyRecords) removeAccessKey(ctx context.Context, k AccessKey) error {
	return c.deleteAccessKey(ctx, k.ID, k.untrack()...)
}

// deleteAccessKey deletes a key, together with other operations. One that is not there is no error.
func (c *AccessKeyRecords) deleteAccessKey(ctx context.Context, id string, also ...Op) error {
	ctx, done := bound(ctx)
	defer done()
	key := accessKeyPrefix + id
	if _, _, err := c.commit(ctx, "", Txn{If: []Cmp{{Key: key, Kind: IfExists}}, Then: append(also, Op{Key: key, Delete: true}), Read: []string{key}}); err != nil {
		return fmt.Errorf("remove access key %s: %w", id, err)
	}
	return nil
}
