package migrate

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// bindAccessKeys gives a BucketOwner to the keys that release 0.3.0 has limited to a bucket's name only. They would
// otherwise reach whoever takes that name next.
func bindAccessKeys(ctx context.Context, cat *catalog.Catalog) error {
	for {
		keys, err := cat.AccessKeys(ctx)
		keys = slices.DeleteFunc(keys, func(k catalog.AccessKey) bool { return k.Bucket == "" || k.BucketOwner != "" })
		if err != nil || len(keys) == 0 {
			return err
		}
		for _, k := range keys {
			if k.BucketOwner, err = bucketOwner(ctx, cat, k); err == nil {
				err = cat.UpdateAccessKey(ctx, k)
			}
			if errors.Is(err, atoll.ErrConflict) { // Another server is ahead, so the rest of the list is stale too.
				break
			}
			if err != nil {
				return err
			}
		}
	}
}

// bucketOwner returns the user whose bucket a key was made for. That cannot be another user's if the key's own is no
// administrator, or if the bucket is newer than the key.
func bucketOwner(ctx context.Context, cat *catalog.Catalog, k catalog.AccessKey) (string, error) {
	name, _, _ := strings.Cut(k.Bucket, api.BucketVersionSeparator)
	bucket, err := cat.MediumByName(ctx, name)
	var u catalog.User
	if err == nil {
		u, err = cat.User(ctx, k.User)
	}
	switch admin := u.Admin || k.User == catalog.Root; {
	case err == nil && admin && !bucket.Created.After(k.Created):
		return cmp.Or(bucket.Owner, catalog.Root), nil
	case err == nil, errors.Is(err, atoll.ErrNotExist), errors.Is(err, atoll.ErrInvalid):
		return k.User, nil
	}
	return "", err
}
