package s3test

import (
	"context"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// StartVersioning runs a server that has versioning and Object Lock, which Garage lacks.
func StartVersioning(t testing.TB) *Server {
	t.Helper()
	for _, kind := range []Kind{MinIO, RadosGW} {
		if Program(string(kind)) != "" {
			return StartKind(t, kind)
		}
	}
	t.Skip("no S3 server with Object Lock is installed (minio or radosgw); run make packages")
	return nil
}

func (s *Server) startMinIO(ctx context.Context) error {
	s.env = []string{
		"MINIO_ROOT_USER=" + s.AccessKey, "MINIO_ROOT_PASSWORD=" + s.SecretKey,
		"MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off", // The server must contact nobody.
		"MINIO_CI_CD=on", // This makes it reserve less memory.
	}
	if err := s.spawn("minio", "server", "--quiet", "--address", strings.TrimPrefix(s.Endpoint, "http://"), "data"); err != nil {
		return err
	}
	return s.makeBucket(ctx)
}

// VersionedConfig returns the configuration of a store in a new bucket with versioning. With lock,
// each object is locked for a day, in the mode that the server's account could bypass.
func (s *Server) VersionedConfig(t testing.TB, lock bool) objstore.Config {
	t.Helper()
	ctx, bucket := t.Context(), "versioned-"+randomHex(4)
	client, err := s.client()
	if err == nil {
		err = client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{ObjectLocking: lock})
	}
	if err == nil && lock {
		mode, count, unit := minio.Governance, uint(1), minio.Days
		err = client.SetObjectLockConfig(ctx, bucket, &mode, &count, &unit)
	} else if err == nil {
		err = client.EnableVersioning(ctx, bucket)
	}
	if err != nil {
		t.Fatal(err)
	}
	c := s.Config(t)
	c.Address = s.Endpoint + "/" + bucket + "/store"
	return c
}
