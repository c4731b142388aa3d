package s3_test

import (
	"io"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const allowPublicACLs = "<C><BlockPublicAcls>false</BlockPublicAcls></C>"

// No restore makes an object public that was private or absent just before.
func (c *cluster) restoredACLs(t *testing.T, b client) {
	ctx, anyone := t.Context(), b.as(client{})
	b.want(200, "PUT", "?publicAccessBlock", allowPublicACLs)
	b.want(200, "PUT", "?acl", "", "X-Amz-Acl", "public-read")
	for _, key := range []string{"dir/withdrawn", "dir/public"} {
		b.want(200, "PUT", key, "old", "X-Amz-Acl", "public-read")
	}
	clienttest.CreateVersion(t, c.root, "v", b.bucket)
	for _, path := range []string{"dir/withdrawn", "dir", ""} {
		b.want(200, "PUT", "dir/withdrawn", "new")
		b.want(200, "PUT", "dir/public", "new", "X-Amz-Acl", "public-read")
		noError(t, files.At(c.root.Do, b.bucket+"@v").CopyTo(ctx, path, files.At(c.root.Do, b.bucket), path))
		b.wantContent("dir/withdrawn", "old")
		anyone.expect(403, anyone.request("GET", "dir/withdrawn", ""))
		anyone.expect(200, anyone.request("GET", "dir/public", ""))
	}
	restored, err := c.root.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: b.bucket + "@v"})
	noError(t, err)
	wantEqual(t, "the objects that stay private", strings.Join(restored.Exposed, "; "), `object "dir/withdrawn" stays private, although the version has it public`)
	b.wantContent("dir/withdrawn", "old")
	anyone.expect(403, anyone.request("GET", "dir/withdrawn", ""))
	anyone.expect(200, anyone.request("GET", "dir/public", ""))
	clienttest.WantEvent(t, c.primary, "restore file system to version v (previous state discarded); objects kept private: 1", b.bucket, "root")

	b.want(204, "DELETE", "dir/public", "")
	noError(t, files.At(c.root.Do, b.bucket+"@v").CopyTo(ctx, "dir", files.At(c.root.Do, b.bucket), "dir"))
	anyone.expect(403, anyone.request("GET", "dir/public", ""))
}

func (c *cluster) publicDownloadEnds(t *testing.T, b client) {
	const size = 1 << 40 // Nobody downloads this much within the test.
	anyone := b.as(client{})
	noError(t, files.At(c.root.Do, b.bucket).WritePiece(t.Context(), "large", []byte("x"), size))
	b.want(204, "PUT", "?policy", `{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::`+b.bucket+`/*"}]}`)
	download, err := httpClient.Do(anyone.request("GET", "large", ""))
	noError(t, err)
	defer download.Body.Close()
	wantEqual(t, "the status", download.StatusCode, 200)
	b.want(204, "DELETE", "?policy", "")
	clienttest.Eventually(t, "the download ends", func() bool { return clienttest.ErrorOf(io.CopyN(io.Discard, download.Body, 1<<20)) != nil })
}

// A user's name serves either as a bucket or as the directory of the user's numbered databases.
func (c *cluster) bucketOfUsersName(t *testing.T, b client) {
	ctx := t.Context()
	createDB := func(user string) error {
		return clienttest.ErrorOf(c.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: user + "/db3", Kind: "db", Owner: user}))
	}
	bucketOf := func(user string) client {
		clienttest.Succeeds(t)(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: user}))
		return b.in(user).as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: user}))
	}
	bucketOf("gitea").want(200, "PUT", "", "")
	if err := createDB("gitea"); err == nil || !strings.Contains(err.Error(), "log in to Redis as another user") {
		t.Errorf("the database's error names no remedy: %v", err)
	}
	late := bucketOf("forgejo")
	noError(t, createDB("forgejo"))
	if got := late.want("BucketAlreadyExists", "PUT", "", "").field("Message"); !strings.Contains(got, "numbered Redis databases") {
		t.Errorf("the bucket's error names no cause: %s", got)
	}
}

// The gateway has cached the bucket and the key when each change begins.
func TestS3AccessEndsBeforeTheCallReturns(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx, ok := startCluster(t), t.Context(), clienttest.Succeeds(t)
		owner := c.bucket(t, "site")
		ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "chief", Admin: true}))
		admin := owner.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "chief"}))
		admin.want(200, "PUT", "k", "")
		ok(c.root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "chief", Admin: new(false)}))
		admin.want(403, "PUT", "k", "")
		owner.want(200, "PUT", "k", "")
		ok(c.root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "site", Owner: "chief"}))
		owner.want(403, "PUT", "k", "")
	})
}
