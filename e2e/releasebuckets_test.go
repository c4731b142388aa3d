package e2e_test

import (
	"bytes"
	"fmt"
	"io"
	"slices"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

const storedBucket = "photos"

// storedBuckets is what a server keeps from release 0.3.0 on: buckets, access keys, rules for copies,
// disk classes and e-mail addresses as user names.
type storedBuckets struct {
	*server
	addr                  string
	full, reader, revoked *minio.Core // The reader is limited to storedBucket.
	objects               map[string][]byte
	upload                string // It is the id of an unfinished upload of one part.
	part                  minio.ObjectPart
}

// newKey returns a client with a new access key, and the key's id.
func (b *storedBuckets) newKey(flags ...string) (*minio.Core, string) {
	var id, secret string
	out := b.atoll(slices.Concat([]string{"s3", "key", "create", "-q"}, flags)...)
	_, err := fmt.Sscanf(out, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", &id, &secret)
	must(b.t, err)
	c, err := minio.NewCore(b.addr, &minio.Options{Creds: credentials.NewStaticV4(id, secret, ""), Region: "us-east-1"})
	must(b.t, err)
	return c, id
}

func (b *storedBuckets) fill() {
	const user = "carol@example.com"
	ctx := b.t.Context()
	b.atoll("user", "add", user, "--no-password")
	b.full, _ = b.newKey(user)
	must(b.t, b.full.MakeBucket(ctx, storedBucket, minio.MakeBucketOptions{}))
	must(b.t, b.full.MakeBucket(ctx, "other", minio.MakeBucketOptions{}))
	b.reader, _ = b.newKey(user, "--bucket", storedBucket, "--read-only")
	var id string
	b.revoked, id = b.newKey(user)
	b.atoll("s3", "key", "revoke", id)

	var err error
	b.upload, err = b.full.NewMultipartUpload(ctx, storedBucket, "parts", labelled("parts"))
	must(b.t, err)
	b.part, err = b.full.PutObjectPart(ctx, storedBucket, "parts", b.upload, 1, bytes.NewReader(noise(6, 1<<20)), 1<<20, minio.PutObjectPartOptions{})
	must(b.t, err)

	b.atoll("node", "set", "1", "2", "3", "--class", "quick")
	b.atoll("set", storedBucket, "--class", "quick")
	b.atoll("remote", "add", "archive", tempDir(b.t), "--unencrypted")
	b.atoll("remote", "rule", "set", "nightly", "archive", storedBucket, "--keep", "daily=1")
}

// labelled gives an object its key as metadata.
func labelled(key string) minio.PutObjectOptions {
	return minio.PutObjectOptions{UserMetadata: map[string]string{"Key": key}}
}

func (b *storedBuckets) put(key string, p []byte) {
	b.t.Helper()
	_, err := b.full.Client.PutObject(b.t.Context(), storedBucket, key, bytes.NewReader(p), int64(len(p)), labelled(key))
	must(b.t, err)
	b.objects[key] = p
}

func (b *storedBuckets) completeUpload() {
	parts := []minio.CompletePart{{PartNumber: 1, ETag: b.part.ETag}}
	_, err := b.full.CompleteMultipartUpload(b.t.Context(), storedBucket, "parts", b.upload, parts, minio.PutObjectOptions{})
	must(b.t, err)
	b.objects["parts"] = noise(6, 1<<20)
}

func (b *storedBuckets) verify(when string) {
	b.t.Helper()
	ctx := b.t.Context()
	for key, want := range b.objects {
		body, info, _, err := b.reader.GetObject(ctx, storedBucket, key, minio.GetObjectOptions{})
		if err != nil {
			b.t.Fatalf("%s: object %s: %v", when, key, err)
		}
		got, err := io.ReadAll(body)
		body.Close()
		if err != nil || !bytes.Equal(got, want) || info.UserMetadata["Key"] != key {
			b.t.Errorf("%s: object %s differs, with the metadata %v: %v", when, key, info.UserMetadata, err)
		}
	}
	refused := func(what, code string, err error) {
		if minio.ToErrorResponse(err).Code != code {
			b.t.Errorf("%s: %s: %v, want %s", when, what, err, code)
		}
	}
	refused("a deletion by the reader", "AccessDenied", b.reader.RemoveObject(ctx, storedBucket, "x", minio.RemoveObjectOptions{}))
	_, err := b.reader.ListObjects("other", "", "", "", 1)
	refused("the reader at another bucket", "AccessDenied", err)
	_, err = b.revoked.ListBuckets(ctx)
	refused("the revoked key", "InvalidAccessKeyId", err)
	b.mentions("quick", "node", "info", "1")
	b.mentions("quick", "info", storedBucket)
	b.mentions("nightly", "remote", "rule", "ls")
}
