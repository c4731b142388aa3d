package offsite

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Versioned reports whether the store is writable, and in a bucket that keeps deleted objects.
func (s *Store) Versioned(ctx context.Context) bool {
	return s.bucket != nil && s.bucket.Versioned(ctx)
}

// CheckVersions returns why the versions in a store that is Versioned cannot be listed, or nil.
func (s *Store) CheckVersions(ctx context.Context) error {
	if err := s.Remote.CheckVersions(ctx, s.bucket); err != nil {
		return fmt.Errorf("remote %q: %w", s.name, err)
	}
	return nil
}

// pruneVersions ends a prune. In a bucket with versioning, it purges deleted objects if the job
// asks for that, counts only those as freed, and says what the bucket keeps.
func pruneVersions(ctx context.Context, store *Store, j *job) error {
	if !store.Versioned(ctx) {
		if j.PurgeAfter != nil {
			j.note("nothing was purged: the store has no versioning, or the account lacks s3:GetBucketVersioning")
		}
		return nil
	}
	var purged remote.PurgeResult
	var err error
	if j.PurgeAfter != nil {
		purged, err = store.Purge(ctx, store.bucket, *j.PurgeAfter)
	}
	j.Bytes = purged.Freed
	if errors.Is(err, objstore.ErrRefused) {
		return api.WithHint(err, "purging needs s3:ListBucketVersions and s3:DeleteObjectVersion, and objects that are not locked")
	}
	if err != nil {
		return err
	}
	if purged.Locked > 0 {
		j.note("Object Lock keeps %s of deleted objects until their locks end", atoll.HumanSize(purged.Locked))
	}
	const advice = `a lifecycle rule or "atoll remote prune --purge-after AGE" frees those that are not locked`
	kept, err := remote.NoncurrentBytes(ctx, store.bucket)
	if err != nil {
		j.note("the bucket's versioning keeps deleted objects; %s", advice)
		j.note("their size is not known: %v", err)
	} else if kept > purged.Locked {
		j.note("the bucket's versioning keeps %s of deleted objects; %s", atoll.HumanSize(kept-purged.Locked), advice)
	}
	return ctx.Err()
}
