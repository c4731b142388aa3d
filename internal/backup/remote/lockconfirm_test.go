package remote

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/base/atoll"
)

type ignoresLocks struct{ objstore.Bucket }

func (ignoresLocks) Lock(context.Context, objstore.Version, time.Time) error { return nil }

type listsNoVersions struct{ objstore.Bucket }

func (listsNoVersions) ListVersions(context.Context, string, string, func(), func(objstore.Version) bool) error {
	return nil
}

func unconfirmedLocks(t *testing.T, s *lockingStore) {
	ctx, real := t.Context(), s.Bucket
	copyOf(t, s.r, firstVersion(4))
	check(t, s.r.CheckVersions(ctx, real))
	wantError(t, s.r.CheckVersions(ctx, listsNoVersions{real}), atoll.ErrUnsupported)
	for _, s.Bucket = range []objstore.Bucket{ignoresLocks{real}, listsNoVersions{real}} {
		_, err := s.lockFor(1)
		wantError(t, err, atoll.ErrUnsupported)
		if ends := must(s.r.LockEnds(ctx))(t); len(ends) != 0 || s.result.Finished {
			t.Errorf("%T: the result is %+v, and the locks end at %v", s.Bucket, s.result, ends)
		}
		wantError(t, s.r.LockMarker(ctx, s.Bucket, inDays(1)), atoll.ErrUnsupported)
	}
}

func uploadsAreLocked(t *testing.T, s *lockingStore) {
	ctx, v := t.Context(), firstVersion(12)
	stop := must(LockUploads(ctx, s, func() time.Time { return inDays(2) }))(t)
	first := copyOf(t, s.r, v)
	stop()
	second := copyOf(t, s.r, v.next(func(v *version) { v.write(0, 2) }))
	if ends := must(s.r.LockEnds(ctx))(t); len(ends) != 0 {
		t.Errorf("a copy counts as locked before it was checked: %v", ends)
	}
	intrusion := s3test.NextSecond()
	s.server.Destroy(t, s.config)
	past := s.asOf(intrusion)
	check(t, restores(past, first.ID, v))
	if copies := must(past.List(ctx, second.Medium))(t); len(copies) != 1 {
		t.Errorf("%d copies are left, want only the first", len(copies))
	}
}

// An upload's retention replaces the bucket's default one. A later Lock accepts what the uploads have got.
func uploadsKeepLongerDefault(t *testing.T, s *lockingStore) {
	ctx, v := t.Context(), firstVersion(4)
	for _, c := range []struct{ days, want int }{{2, 9}, {12, 12}} {
		stop := must(LockUploads(ctx, s, func() time.Time { return inDays(c.days) }))(t)
		v = v.next(func(v *version) { v.write(0, 2) })
		reference := must(parseCopyID(copyOf(t, s.r, v).ID))(t).name(stageCopy)
		stop()
		if end := must(s.LockedUntil(ctx, s.history(reference).Newest))(t); end.Before(inDays(c.want)) {
			t.Errorf("with a lock of %d days, an upload is locked until %v", c.days, end)
		}
		must(s.lockFor(c.days))(t)
	}
}
