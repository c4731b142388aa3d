package s3

import (
	"context"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
)

// isUnbound reports whether a key names a bucket without its owner, as those of release 0.3.0 do.
func isUnbound(k catalog.AccessKey) bool { return k.Bucket != "" && k.BucketOwner == "" }

// bucketOwner returns the user whose bucket a key is limited to, and binds the key if it is unbound.
func (b backend) bucketOwner(ctx context.Context, k catalog.AccessKey, admin bool) (string, error) {
	if !isUnbound(k) {
		return k.BucketOwner, nil
	}
	name, _, _ := strings.Cut(k.Bucket, api.BucketVersionSeparator)
	owner, err := b.env.Catalog.BindAccessKey(ctx, k, name, admin, b.cfg.Keys)
	if owner == "" {
		return "", err
	}
	return owner, nil // If the owner was not stored, the next lookup retries.
}

// bindOldKeys binds the unbound keys before their buckets' names can pass to other users. A key that
// it misses after an error is bound at its first use.
func (b backend) bindOldKeys(ctx context.Context) {
	keys, _ := b.env.Catalog.AccessKeys(ctx)
	for _, k := range keys {
		if isUnbound(k) && ctx.Err() == nil {
			_, _ = b.loadKey(ctx, k.ID)
		}
	}
}
