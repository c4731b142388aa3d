package s3test

import (
	"bytes"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// LockingConfig returns the configuration of a store in a new bucket with Object Lock. With days, the bucket has
// a default retention in compliance mode.
func (s *Server) LockingConfig(t testing.TB, days uint) objstore.Config {
	t.Helper()
	bucket := "locking-" + randomHex(4)
	client, err := s.client()
	if err == nil {
		err = client.MakeBucket(t.Context(), bucket, minio.MakeBucketOptions{ObjectLocking: true})
	}
	if err == nil && days > 0 {
		err = client.SetObjectLockConfig(t.Context(), bucket, new(minio.Compliance), &days, new(minio.Days))
	}
	if err != nil {
		t.Fatal(err)
	}
	c := s.Config(t)
	c.Address = s.Endpoint + "/" + bucket + "/store"
	return c
}

// NextSecond waits for the next whole second and returns it. It tells earlier versions from later ones.
func NextSecond() time.Time {
	const coarse = 20 * time.Millisecond // A store may read a clock that lags by a tick.
	next := time.Now().Truncate(time.Second).Add(time.Second)
	<-time.After(time.Until(next) + coarse)
	return next
}

// Destroy deletes every version in a store's bucket that the server's account can. It then overwrites each object,
// and puts a delete marker on every second one. It returns how many versions it could not delete.
func (s *Server) Destroy(t testing.TB, c objstore.Config) (kept int) {
	t.Helper()
	ctx := t.Context()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	address, err := url.Parse(c.Address)
	check(err)
	bucket, _, _ := strings.Cut(address.Path[1:], "/")
	client, err := s.client()
	check(err)
	var versions []minio.ObjectInfo
	for v := range client.ListObjectsIter(ctx, bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		check(v.Err)
		versions = append(versions, v)
	}
	names := map[string]bool{}
	for _, v := range versions {
		err := client.RemoveObject(ctx, bucket, v.Key, minio.RemoveObjectOptions{VersionID: v.VersionID, GovernanceBypass: true})
		if names[v.Key] = true; minio.ToErrorResponse(err).StatusCode/100 == 4 {
			kept++
		} else {
			check(err)
		}
	}
	hide := false
	for name := range names {
		_, err := client.PutObject(ctx, bucket, name, strings.NewReader("junk"), 4, minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true})
		check(err)
		if hide = !hide; hide {
			check(client.RemoveObject(ctx, bucket, name, minio.RemoveObjectOptions{}))
		}
	}
	return kept
}

// Backdate stores a version of an object, or a delete marker for nil, and asks MinIO to give it a date. Other
// servers ignore the date.
func (s *Server) Backdate(t testing.TB, c objstore.Config, name string, data []byte, date time.Time) {
	t.Helper()
	bucket, prefix, _ := strings.Cut(strings.TrimPrefix(c.Address, s.Endpoint+"/"), "/")
	client, err := s.client()
	if err == nil && data == nil {
		err = client.RemoveObject(t.Context(), bucket, prefix+"/"+name, minio.RemoveObjectOptions{Internal: minio.AdvancedRemoveOptions{ReplicationMTime: date}})
	} else if err == nil {
		o := minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true, Internal: minio.AdvancedPutOptions{SourceMTime: date}}
		_, err = client.PutObject(t.Context(), bucket, prefix+"/"+name, bytes.NewReader(data), int64(len(data)), o)
	}
	if err != nil {
		t.Fatal(err)
	}
}
