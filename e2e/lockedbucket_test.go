package e2e_test

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const lockedBucket, lockedKey = "vault", "dir/object"

// lockedObjects are the versions of lockedKey, which a delete marker hides. The archives of the releases have
// them as JSON, so keep the fields' names.
type lockedObjects struct {
	Sums                     map[string]string // The key is a version's ID, and the value a checksum.
	Compliant, Default, Held string            // These versions have a date of their own, the bucket's default, and a legal hold.
	Marker                   string
	Until                    time.Time
}

// fillLockedBucket creates a bucket with Object Lock. Its first version is from before versioning.
func fillLockedBucket(t *testing.T, c *minio.Core) *lockedObjects {
	ctx, l := t.Context(), &lockedObjects{Sums: map[string]string{}, Until: time.Now().AddDate(99, 0, 0).UTC().Truncate(time.Second)}
	put := func(o minio.PutObjectOptions) string {
		data := numberedBlocks(byte(len(l.Sums)), 3*blockSize)
		info, err := c.Client.PutObject(ctx, lockedBucket, lockedKey, bytes.NewReader(data), int64(len(data)), o)
		must(t, err)
		if info.VersionID == "" {
			info.VersionID = "null"
		}
		l.Sums[info.VersionID] = sha256Of(data)
		return info.VersionID
	}
	must(t, c.MakeBucket(ctx, lockedBucket, minio.MakeBucketOptions{}))
	put(minio.PutObjectOptions{})
	must(t, c.EnableVersioning(ctx, lockedBucket))
	must(t, c.SetObjectLockConfig(ctx, lockedBucket, nil, nil, nil))
	l.Held = put(minio.PutObjectOptions{LegalHold: minio.LegalHoldEnabled})
	must(t, c.SetObjectLockConfig(ctx, lockedBucket, new(minio.Governance), new(uint(99)), new(minio.Years)))
	l.Default = put(minio.PutObjectOptions{})
	l.Compliant = put(minio.PutObjectOptions{Mode: minio.Compliance, RetainUntilDate: l.Until})
	must(t, c.RemoveObject(ctx, lockedBucket, lockedKey, minio.RemoveObjectOptions{}))
	l.Marker = versionsInVault(t, c)[0].VersionID
	return l
}

func versionsInVault(t *testing.T, c *minio.Core) (all []minio.ObjectInfo) {
	for o := range c.ListObjectsIter(t.Context(), lockedBucket, minio.ListObjectsOptions{WithVersions: true, Recursive: true}) {
		must(t, o.Err)
		all = append(all, o)
	}
	return all
}

// verifyContents reads the versions and their locks.
func (l *lockedObjects) verifyContents(t *testing.T, c *minio.Core) {
	t.Helper()
	ctx := t.Context()
	if all := versionsInVault(t, c); len(all) != len(l.Sums)+1 || all[0].VersionID != l.Marker || !all[0].IsDeleteMarker {
		t.Errorf("the bucket with Object Lock lists %+v", all)
	}
	for id, want := range l.Sums {
		body, _, _, err := c.GetObject(ctx, lockedBucket, lockedKey, minio.GetObjectOptions{VersionID: id})
		must(t, err)
		got, err := io.ReadAll(body)
		if body.Close(); err != nil || sha256Of(got) != want {
			t.Errorf("version %s differs: %v", id, err)
		}
	}
	mode, until, err := c.GetObjectRetention(ctx, lockedBucket, lockedKey, l.Compliant)
	if err != nil || *mode != minio.Compliance || !until.Equal(l.Until) {
		t.Errorf("the retention is until %v: %v", until, err)
	}
	if _, mode, length, _, err := c.GetObjectLockConfig(ctx, lockedBucket); err != nil || mode == nil || *mode != minio.Governance || *length != 99 {
		t.Errorf("the default retention has changed: %v", err)
	}
}

// verifyLocks tries to delete the locked versions, and the bucket at its server.
func (l *lockedObjects) verifyLocks(s *server, c *minio.Core) {
	s.t.Helper()
	if r := s.try("rm", "--now", "--yes", lockedBucket); r.code == 0 || !strings.Contains(r.err, "Object Lock") {
		s.t.Errorf("removing the bucket: exit code %d: %s", r.code, r.err)
	}
	l.verifyUndeletable(s.t, c)
}

func (l *lockedObjects) verifyUndeletable(t *testing.T, c *minio.Core) {
	t.Helper()
	for _, id := range []string{l.Compliant, l.Default, l.Held} {
		err := c.RemoveObject(t.Context(), lockedBucket, lockedKey, minio.RemoveObjectOptions{VersionID: id, GovernanceBypass: id != l.Default})
		if minio.ToErrorResponse(err).Code != "AccessDenied" {
			t.Errorf("deleting version %s: %v", id, err)
		}
	}
}

// startWithS3 starts a cluster of one server, and returns a client with a key of root.
func startWithS3(t *testing.T) (*server, *minio.Core) {
	b := &storedBuckets{addr: fmt.Sprint("127.0.0.1:", freePorts(t, 1))}
	b.server = startServer(t, "--replicas", "1", "--s3", b.addr)
	c, _ := b.newKey()
	return b.server, c
}

// A follower has a bucket's versions and locks, and enforces them from its promotion. So does a clone, but it can be removed.
func TestMirrorOfLockedBucket(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, eastS3 := startWithS3(t)
	west, westS3 := startWithS3(t)
	objects := fillLockedBucket(t, eastS3)
	west.addRemote(east)
	west.atoll("mirror", "create", "shop", "east", lockedBucket, "--interval", "1h")
	west.atoll("mirror", "sync", "shop")
	objects.verifyContents(t, westS3)
	if err := westS3.RemoveObject(t.Context(), lockedBucket, lockedKey, minio.RemoveObjectOptions{VersionID: objects.Marker}); err == nil {
		t.Error("the follower has deleted a version")
	}

	objects.Until = objects.Until.Add(time.Hour)
	must(t, eastS3.PutObjectRetention(t.Context(), lockedBucket, lockedKey, minio.PutObjectRetentionOptions{
		VersionID: objects.Compliant, Mode: new(minio.Compliance), RetainUntilDate: &objects.Until,
	}))
	west.atoll("mirror", "sync", "shop")
	east.refuses(5, "Object Lock", "mirror", "demote", "shop")
	west.atoll("mirror", "promote", "shop", "--force")
	west.refuses(5, "Object Lock", "mirror", "demote", "shop")
	west.atoll("mirror", "rm", "shop")
	objects.verifyLocks(west, westS3)
	objects.verifyContents(t, westS3)

	west.atoll("mv", lockedBucket, "original")
	west.atoll("clone", "original", lockedBucket)
	objects.verifyUndeletable(t, westS3)
	objects.verifyContents(t, westS3)
	west.atoll("rm", "--now", "--yes", lockedBucket)
	west.atoll("verify")
}
