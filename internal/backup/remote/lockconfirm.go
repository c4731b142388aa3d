package remote

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A store may accept a lock that it does not keep, or leave an object out of its listing of versions. Neither may pass for a lock.

// CheckVersions returns an error unless the bucket lists the versions of the store's objects.
func (r *Remote) CheckVersions(ctx context.Context, bucket objstore.Bucket) error {
	_, _, err := r.currentHistory(ctx, bucket, storeMarker)
	return err
}

// LockMarker locks the store's marker, and has the store confirm that. It shows that locks work before there is any copy.
func (r *Remote) LockMarker(ctx context.Context, bucket objstore.Bucket, until time.Time) error {
	h, found, err := r.currentHistory(ctx, bucket, storeMarker)
	if !found {
		return err
	}
	l := &locker{Remote: r, bucket: bucket, until: until.Truncate(time.Second), progress: &meter{}}
	if err := l.lockVersion(ctx, h.Newest); err != nil {
		return err
	}
	return l.confirm(ctx, h.Newest)
}

// currentHistory returns the versions of an object, unless it does not exist or is deleted.
func (r *Remote) currentHistory(ctx context.Context, bucket objstore.Bucket, name string) (h objstore.History, found bool, err error) {
	for range 2 { // The object may have been stored between the two requests.
		h, err = objstore.FindHistory(ctx, bucket, name, time.Time{})
		if !errors.Is(err, atoll.ErrNotExist) {
			return h, err == nil && !h.Deleted, err
		}
		if there, err := r.exists(ctx, name); !there {
			return h, false, err
		}
	}
	return h, false, fmt.Errorf("the store has %s, but lists no version of it: %w", name, atoll.ErrUnsupported)
}

// confirm reads back the lock of a version.
func (l *locker) confirm(ctx context.Context, v objstore.Version) error {
	locked, err := objstore.AnyLocked(ctx, l.bucket, []objstore.Version{v}, l.until)
	if err == nil && !locked {
		err = fmt.Errorf("the store has accepted a lock of %s, but does not show it: %w", v.Name, atoll.ErrUnsupported)
	}
	return err
}
