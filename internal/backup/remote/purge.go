package remote

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// ownPrefixes returns the prefixes under which a store deletes objects.
func ownPrefixes() []string {
	return append(mediumPrefixes(), objstore.TempPrefix)
}

// isOwn tells a store's objects from those of other programs that use the same prefix.
func isOwn(prefix, name string) bool {
	medium, _, inside := strings.Cut(strings.TrimPrefix(name, prefix), "/")
	return prefix == objstore.TempPrefix || inside && mediumDir(medium).valid()
}

// NoncurrentBytes returns the size of the store's deleted and replaced objects that a bucket keeps.
func NoncurrentBytes(ctx context.Context, bucket objstore.Bucket) (total int64, err error) {
	for _, prefix := range ownPrefixes() {
		before := total
		err := bucket.ListVersions(ctx, prefix, "", func() { total = before }, func(v objstore.Version) bool {
			if !v.Latest && isOwn(prefix, v.Name) {
				total += v.Size
			}
			return true
		})
		if err != nil {
			return 0, err
		}
	}
	return total, nil
}

// PurgeResult counts the bytes that Purge has freed, and those that Object Lock has kept.
type PurgeResult struct{ Freed, Locked int64 }

// Purge permanently removes from the store's bucket the objects that have been deleted for minAge.
// It refuses while a copy does not verify, because a deleted object may be what that copy lacks.
func (r *Remote) Purge(ctx context.Context, bucket objstore.Bucket, minAge time.Duration) (result PurgeResult, err error) {
	if _, err := r.Verify(ctx, VerifyOptions{}); err != nil {
		return result, fmt.Errorf("deleted objects are not purged until all copies verify: %w", err)
	}
	var mu sync.Mutex
	purge := func(ctx context.Context, name string) error {
		freed, locked, err := bucket.Purge(ctx, name, minAge)
		mu.Lock()
		defer mu.Unlock()
		result.Freed, result.Locked = result.Freed+freed, result.Locked+locked
		return err
	}
	for _, prefix := range ownPrefixes() {
		for after := ""; ; {
			var names []string
			err := bucket.ListVersions(ctx, prefix, after, func() { names = nil }, func(v objstore.Version) bool {
				if v.DeletedFor(minAge) && isOwn(prefix, v.Name) {
					names = append(names, v.Name)
				}
				return len(names) < r.batchPacks
			})
			if err == nil {
				err = forEach(ctx, smallRequests, names, purge)
			}
			if err != nil {
				return result, fmt.Errorf("purge: %w", err)
			}
			if len(names) < r.batchPacks {
				break
			}
			after = names[len(names)-1]
		}
	}
	return result, nil
}
