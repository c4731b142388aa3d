package e2e_test

import (
	"bytes"
	"fmt"
	"io"
	"slices"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/lifecycle"
)

const storedBucket = "photos"

// storedBuckets is what a server keeps from release 0.3.0 on: buckets, access keys, rules for copies,
// disk classes and e-mail addresses as user names.
type storedBuckets struct {
	*server
	bucketContents
	workload
	addr string
}

// bucketContents is what storedBucket must hold, and the keys that reach it. The archives of the releases
// have it as JSON, so keep the fields' names.
type bucketContents struct {
	Full, Reader, Revoked storedKey         // The reader is limited to storedBucket.
	Objects               map[string]string // The value is a checksum.
	Upload                string            // It is the id of an unfinished upload of one part.
	PartETag, PartSum     string
}

type storedKey struct{ ID, Secret string }

func (b *storedBuckets) createKey(flags ...string) (key storedKey) {
	out := b.atoll(slices.Concat([]string{"s3", "key", "create", "-q"}, flags)...)
	_, err := fmt.Sscanf(out, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", &key.ID, &key.Secret)
	must(b.t, err)
	return key
}

func (b *storedBuckets) client(key storedKey) *minio.Core {
	c, err := minio.NewCore(b.addr, &minio.Options{Creds: credentials.NewStaticV4(key.ID, key.Secret, ""), Region: "us-east-1"})
	must(b.t, err)
	return c
}

// newKey returns a client with a new access key, and the key's id.
func (b *storedBuckets) newKey(flags ...string) (*minio.Core, string) {
	key := b.createKey(flags...)
	return b.client(key), key.ID
}

func (b *storedBuckets) fill() {
	const user = "carol@example.com"
	ctx := b.t.Context()
	b.atoll("user", "add", user, "--no-password")
	b.Objects, b.Full = map[string]string{}, b.createKey(user)
	full := b.client(b.Full)
	must(b.t, full.MakeBucket(ctx, storedBucket, minio.MakeBucketOptions{}))
	must(b.t, full.MakeBucket(ctx, "other", minio.MakeBucketOptions{}))
	b.Reader = b.createKey(user, "--bucket", storedBucket, "--read-only")
	b.Revoked = b.createKey(user)
	b.atoll("s3", "key", "revoke", b.Revoked.ID)

	// Without this rule, the upload in an archive would be aborted after seven days.
	must(b.t, full.SetBucketLifecycle(ctx, storedBucket, &lifecycle.Configuration{Rules: []lifecycle.Rule{{
		ID: "uploads", Status: "Enabled", AbortIncompleteMultipartUpload: lifecycle.AbortIncompleteMultipartUpload{DaysAfterInitiation: 100 * 365},
	}}}))
	var err error
	b.Upload, err = full.NewMultipartUpload(ctx, storedBucket, "parts", labelled("parts"))
	must(b.t, err)
	data := b.generate(6, b.unit)
	part, err := full.PutObjectPart(ctx, storedBucket, "parts", b.Upload, 1, bytes.NewReader(data), int64(len(data)), minio.PutObjectPartOptions{})
	must(b.t, err)
	b.PartETag, b.PartSum = part.ETag, sha256Of(data)

	b.atoll("node", "set", "1", "2", "3", "--class", "quick")
	b.atoll("set", storedBucket, "--class", "quick")
	b.atoll("remote", "add", "archive", serverDir+"remotes/archive", "--unencrypted")
	b.atoll("remote", "rule", "set", "nightly", "archive", storedBucket, "--keep", "daily=1")
}

// labelled gives an object its key as metadata.
func labelled(key string) minio.PutObjectOptions {
	return minio.PutObjectOptions{UserMetadata: map[string]string{"Key": key}}
}

func (b *storedBuckets) put(key string, p []byte) {
	b.t.Helper()
	_, err := b.client(b.Full).Client.PutObject(b.t.Context(), storedBucket, key, bytes.NewReader(p), int64(len(p)), labelled(key))
	must(b.t, err)
	b.Objects[key] = sha256Of(p)
}

func (b *storedBuckets) completeUpload() {
	parts := []minio.CompletePart{{PartNumber: 1, ETag: b.PartETag}}
	_, err := b.client(b.Full).CompleteMultipartUpload(b.t.Context(), storedBucket, "parts", b.Upload, parts, minio.PutObjectOptions{})
	must(b.t, err)
	b.Objects["parts"] = b.PartSum
}

func (b *storedBuckets) verify(when string) {
	b.t.Helper()
	ctx := b.t.Context()
	reader := b.client(b.Reader)
	for key, want := range b.Objects {
		body, info, _, err := reader.GetObject(ctx, storedBucket, key, minio.GetObjectOptions{})
		if err != nil {
			b.t.Fatalf("%s: object %s: %v", when, key, err)
		}
		got, err := io.ReadAll(body)
		body.Close()
		if err != nil || sha256Of(got) != want || info.UserMetadata["Key"] != key {
			b.t.Errorf("%s: object %s differs, with the metadata %v: %v", when, key, info.UserMetadata, err)
		}
	}
	refused := func(what, code string, err error) {
		if minio.ToErrorResponse(err).Code != code {
			b.t.Errorf("%s: %s: %v, want %s", when, what, err, code)
		}
	}
	refused("a deletion by the reader", "AccessDenied", reader.RemoveObject(ctx, storedBucket, "x", minio.RemoveObjectOptions{}))
	_, err := reader.ListObjects("other", "", "", "", 1)
	refused("the reader at another bucket", "AccessDenied", err)
	_, err = b.client(b.Revoked).ListBuckets(ctx)
	refused("the revoked key", "InvalidAccessKeyId", err)
	b.mentions("quick", "node", "info", "1")
	b.mentions("quick", "info", storedBucket)
	b.mentions("nightly", "remote", "rule", "ls")
}
