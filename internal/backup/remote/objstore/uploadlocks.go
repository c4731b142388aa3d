package objstore

import (
	"context"
	"errors"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// uploadLocks chooses the retention that is sent with an upload.
type uploadLocks struct {
	until func(name string) time.Time
	// byDefault is the bucket's default retention in compliance mode, which an upload's own would replace.
	byDefault time.Duration
}

func (s *s3) LockUploads(ctx context.Context, until func(name string) time.Time) (stop func(), _ error) {
	mode, length, err := s.defaultRetention(ctx)
	if err != nil {
		return nil, err
	}
	locks := &uploadLocks{until: until}
	if mode == minio.Compliance {
		locks.byDefault = length
	}
	s.uploadLocks.Store(locks)
	return func() { s.uploadLocks.Store(nil) }, nil
}

func (s *s3) Put(ctx context.Context, name string, data []byte) error {
	if err := checkName(name); err != nil {
		return err
	}
	locks := s.uploadLocks.Load()
	if locks == nil {
		return s.put(ctx, name, data, time.Time{})
	}
	until := locks.until(name)
	if time.Until(until) <= locks.byDefault {
		return s.put(ctx, name, data, time.Time{})
	}
	err := s.put(ctx, name, data, until)
	if errors.Is(err, atoll.ErrDenied) || errors.Is(err, atoll.ErrInvalid) || errors.Is(err, atoll.ErrUnsupported) {
		if err = s.put(ctx, name, data, time.Time{}); err == nil { // The store has refused only the lock.
			s.uploadLocks.CompareAndSwap(locks, nil)
		}
	}
	return err
}
