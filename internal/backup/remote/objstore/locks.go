package objstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ErrNoObjectLock means that a store cannot lock objects.
var ErrNoObjectLock = fmt.Errorf("the store has no Object Lock: %w", atoll.ErrInvalid)

// ErrGoverned means that a lock in compliance mode would shorten a version's lock in governance mode.
var ErrGoverned = fmt.Errorf("it has a longer lock in governance mode: %w", atoll.ErrInvalid)

func (s *s3) CheckObjectLock(ctx context.Context) (governance bool, err error) {
	mode, _, err := s.defaultRetention(ctx)
	return mode == minio.Governance, err
}

// defaultRetention returns ErrNoObjectLock, or the bucket's default retention, which may be zero.
func (s *s3) defaultRetention(ctx context.Context) (minio.RetentionMode, time.Duration, error) {
	var state string
	var mode *minio.RetentionMode
	var count *uint
	var unit *minio.ValidityUnit
	err := s.retry(ctx, "read", "the Object Lock configuration", func() (err error) {
		state, mode, count, unit, err = s.client.GetObjectLockConfig(ctx, s.bucket)
		return err
	})
	if errors.Is(err, atoll.ErrInvalid) || errors.Is(err, atoll.ErrUnsupported) || err == nil && state != "Enabled" {
		return "", 0, ErrNoObjectLock
	}
	if err != nil || mode == nil || count == nil || unit == nil {
		return "", 0, err
	}
	const maxDays = 100 * 365 // This is S3's limit, and fits into a Duration.
	days := min(*count, maxDays)
	if *unit == minio.Years {
		days = min(days*365, maxDays)
	}
	return *mode, time.Duration(days) * 24 * time.Hour, nil
}

func (s *s3) Now(ctx context.Context) (time.Time, error) {
	if err := s.List(ctx, TempPrefix, "", func(Object) bool { return false }); err != nil {
		return time.Time{}, err
	}
	seconds := s.transport.storeTime.Load()
	if seconds == 0 {
		return time.Time{}, fmt.Errorf("the store's answers have no date: %w", atoll.ErrUnsupported)
	}
	return time.Unix(seconds, 0), nil
}

func (s *s3) Lock(ctx context.Context, v Version, until time.Time) error {
	if v.id == "" { // The request would go to whatever is current.
		return fmt.Errorf("the store lists a version of %s without an ID: %w", v.Name, atoll.ErrUnsupported)
	}
	refusal := s.retain(ctx, v, until, false)
	if !errors.Is(refusal, atoll.ErrDenied) && !errors.Is(refusal, atoll.ErrInvalid) {
		return refusal
	}
	mode, end, err := s.retention(ctx, v)
	switch {
	case err != nil:
		return fmt.Errorf("%w; %w", refusal, err)
	case mode == minio.Governance && end.After(until): // In compliance mode, that date could never be corrected.
		return fmt.Errorf("lock %s, which is retained until %s: %w", v.Name, end.UTC().Format(time.RFC3339), ErrGoverned)
	case mode == minio.Governance: // S3 counts a change of the mode as a bypass, although this one tightens the lock.
		return s.retain(ctx, v, until, true)
	case mode == minio.Compliance && !end.Before(until):
		return nil
	}
	return refusal
}

func (s *s3) LockedUntil(ctx context.Context, v Version) (time.Time, error) {
	mode, end, err := s.retention(ctx, v)
	if mode != minio.Compliance {
		return time.Time{}, err
	}
	return end, nil
}

// AnyLocked reports whether one of the versions is locked in compliance mode at least until a time.
func AnyLocked(ctx context.Context, b Bucket, versions []Version, until time.Time) (bool, error) {
	for _, v := range versions {
		end, err := b.LockedUntil(ctx, v)
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return false, err
		}
		if !end.Before(until) {
			return true, nil
		}
	}
	return false, nil
}

// retention returns the mode and the end of a version's lock, or zero values if it has none.
func (s *s3) retention(ctx context.Context, v Version) (minio.RetentionMode, time.Time, error) {
	var mode *minio.RetentionMode
	var end *time.Time
	err := s.retry(ctx, "read the lock of", v.Name, func() (err error) {
		mode, end, err = s.client.GetObjectRetention(ctx, s.bucket, s.prefix+v.Name, v.id)
		return err
	})
	if errors.Is(err, atoll.ErrInvalid) {
		return "", time.Time{}, nil
	}
	if err != nil || mode == nil || end == nil {
		return "", time.Time{}, err
	}
	return *mode, *end, nil
}

func (s *s3) retain(ctx context.Context, v Version, until time.Time, bypass bool) error {
	o := minio.PutObjectRetentionOptions{Mode: new(minio.Compliance), RetainUntilDate: &until, VersionID: v.id, GovernanceBypass: bypass}
	return s.retry(ctx, "lock", v.Name, func() error { return s.client.PutObjectRetention(ctx, s.bucket, s.prefix+v.Name, o) })
}
