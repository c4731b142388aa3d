package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxVersions bounds the versions of one object that are handled.
const maxVersions = 10_000

// Bucket is the part of an S3 store that deals with versioning and Object Lock.
type Bucket interface {
	// Versioned reports whether the bucket is known to keep deleted objects.
	Versioned(ctx context.Context) bool
	// ListVersions calls fn, until it returns false, for the versions of the objects whose names have
	// the prefix and sort after after, each one's newest first. If it has to begin again, it calls restart first.
	ListVersions(ctx context.Context, prefix, after string, restart func(), fn func(Version) bool) error
	// Purge permanently removes an object if it has been deleted for minAge. It returns the bytes
	// that it has freed, and those that Object Lock keeps. It never bypasses a lock.
	Purge(ctx context.Context, name string, minAge time.Duration) (freed, locked int64, err error)
	// CheckObjectLock returns ErrNoObjectLock unless the bucket has Object Lock. It reports whether the
	// bucket's default retention is in governance mode.
	CheckObjectLock(ctx context.Context) (governance bool, err error)
	// Lock keeps a version in compliance mode until a time. It never shortens a lock, so it fails with
	// ErrGoverned for a version that is locked for longer in governance mode.
	Lock(ctx context.Context, v Version, until time.Time) error
	// LockUploads has Put lock each object in compliance mode until the time for its name, until stop is called. For a
	// zero time, or if the bucket's default retention is longer, Put sends no lock. If the store refuses one, Put stores that
	// object and all later ones without.
	LockUploads(ctx context.Context, until func(name string) time.Time) (stop func(), err error)
	// LockedUntil returns the end of a version's lock in compliance mode, or zero.
	LockedUntil(ctx context.Context, v Version) (time.Time, error)
	// Now returns the store's time.
	Now(ctx context.Context) (time.Time, error)
	// AsOf returns the objects as they were before a time, by the store's clock, for reading only.
	// Closing it closes the bucket's Store.
	AsOf(t time.Time, judge Judge) Store
}

// Version is a version of an object, or a delete marker.
type Version struct {
	Name           string
	Size           int64
	Latest, Marker bool
	Modified       time.Time

	id       string
	archived bool
	age      time.Duration // age is by the store's clock or by ours, whichever gives less.
}

// DeletedFor reports whether v shows that its object is deleted, and has been for minAge.
func (v Version) DeletedFor(minAge time.Duration) bool {
	return v.Latest && v.Marker && v.age >= minAge
}

func (s *s3) Versioned(ctx context.Context) bool {
	if s.transport.sawDeleteMarker.Load() { // This needs no permission.
		return true
	}
	var config minio.BucketVersioningConfiguration
	err := s.retry(ctx, "read", "the versioning state", func() (err error) {
		config, err = s.client.GetBucketVersioning(ctx, s.bucket)
		return err
	})
	return err == nil && (config.Enabled() || config.Suspended())
}

func (s *s3) ListVersions(ctx context.Context, prefix, after string, restart func(), fn func(Version) bool) error {
	o := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true, WithVersions: true}
	if after != "" {
		o.StartAfter = s.prefix + after
	}
	return s.retry(ctx, "list versions of", prefix, func() error {
		// The deadline ends a listing that never ends.
		ctx, cancel := context.WithTimeoutCause(ctx, 60*s.config.Timeout, errStalled)
		defer cancel()
		restart()
		for info := range s.client.ListObjectsIter(ctx, s.bucket, o) {
			if info.Err != nil {
				return cmp.Or(context.Cause(ctx), info.Err)
			}
			if !strings.HasPrefix(info.Key, o.Prefix) || info.Key <= o.StartAfter {
				continue
			}
			storeTime := time.Unix(s.transport.storeTime.Load(), 0)
			v := Version{
				Name: info.Key[len(s.prefix):], Size: info.Size, Latest: info.IsLatest, Marker: info.IsDeleteMarker,
				Modified: info.LastModified, archived: isArchive(info.StorageClass),
				id: info.VersionID, age: max(0, min(time.Since(info.LastModified), storeTime.Sub(info.LastModified))),
			}
			if !fn(v) {
				return nil
			}
		}
		return context.Cause(ctx)
	})
}

func (s *s3) Purge(ctx context.Context, name string, minAge time.Duration) (freed, locked int64, err error) {
	var data, markers []Version
	err = s.ListVersions(ctx, name, "", func() { data, markers = nil, nil }, func(v Version) bool {
		if v.Name == name && v.Marker {
			markers = append(markers, v)
		} else if v.Name == name {
			data = append(data, v)
		}
		return len(data)+len(markers) < maxVersions
	})
	if err != nil || !slices.ContainsFunc(markers, func(v Version) bool { return v.DeletedFor(minAge) }) {
		return 0, 0, err
	}
	remains := len(data)+len(markers) >= maxVersions
	for _, v := range data {
		switch err := s.deleteVersion(ctx, v); {
		case errors.Is(err, errLocked):
			locked, remains = locked+v.Size, true
		case err != nil:
			return freed, locked, err
		default:
			freed += v.Size
		}
	}
	for _, v := range markers {
		// Without its marker, a version that remains would be the object again. While versioning is
		// suspended, the next upload takes the ID "null".
		if remains || v.id == "null" {
			continue
		}
		if err := s.deleteVersion(ctx, v); err != nil && !errors.Is(err, errLocked) {
			return freed, locked, err
		}
	}
	return freed, locked, nil
}

func (s *s3) deleteVersion(ctx context.Context, v Version) error {
	if v.id == "" {
		return fmt.Errorf("the store lists a version of %s without an ID: %w", v.Name, atoll.ErrUnsupported)
	}
	err := s.retry(ctx, "delete a version of", v.Name, func() error {
		return s.client.RemoveObject(ctx, s.bucket, s.prefix+v.Name, minio.RemoveObjectOptions{VersionID: v.id})
	})
	if errors.Is(err, atoll.ErrNotExist) {
		return nil
	}
	return err
}
