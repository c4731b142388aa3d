package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// BindAccessKey gives a BucketOwner to a key that release 0.3.0 has limited to a bucket's name only. The key
// cannot have been made for another user's bucket if that is newer than the key, or if its user is no administrator.
// The returned owner is valid unless it is empty, also beside an error that kept it from being stored.
func (c *Catalog) BindAccessKey(ctx context.Context, k AccessKey, bucket string, admin bool, ring *crypt.Keyring) (owner string, err error) {
	m, err := c.MediumByName(ctx, bucket)
	switch {
	case err == nil && admin && !m.Created.After(k.Created):
		k.BucketOwner = cmp.Or(m.Owner, Root)
	case err == nil, errors.Is(err, atoll.ErrNotExist), errors.Is(err, atoll.ErrInvalid):
		k.BucketOwner = k.User
	default:
		return "", fmt.Errorf("find the bucket of access key %s: %w", k.ID, err)
	}
	if err := c.putAccessKey(ctx, k, ring); err != nil {
		return k.BucketOwner, fmt.Errorf("bind access key %s: %w", k.ID, err)
	}
	return k.BucketOwner, nil
}
