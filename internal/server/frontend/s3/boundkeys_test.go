package s3_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// migratedKey stores a key of root for a bucket of Alice, as the migration leaves those of release 0.3.0.
func (c *cluster) migratedKey(t *testing.T, bucket string) client {
	k, secret, err := c.primary.Env().Catalog.CreateAccessKey(t.Context(), catalog.AccessKey{User: catalog.Root, Bucket: bucket, BucketOwner: "alice"}, nil)
	noError(t, err)
	return client{id: k.ID, secret: secret}
}

// rename returns once no server has the bucket's record under its old name.
func (c *cluster) rename(b client, to string) {
	clienttest.Succeeds(b.t)(c.root.Names.Rename(b.t.Context(), &atollv1.RenameRequest{From: b.bucket, To: to}))
	c.awaitStatus(b, 404)
}

// awaitStatus waits until HeadBucket has a status at both servers.
func (c *cluster) awaitStatus(b client, status int) {
	for _, at := range []client{b, b.at(c.primary)} {
		clienttest.Eventually(b.t, "the cached record ends", func() bool {
			r, err := at.do("HEAD", "", "")
			return err == nil && r.status == status
		})
	}
}

func (b client) wantNoAccess() {
	b.t.Helper()
	b.want(403, "GET", "private", "")
	b.want(403, "DELETE", "private", "")
	b.want(403, "PUT", "copy", "", "X-Amz-Copy-Source", b.bucket+"/private")
	b.want(403, "GET", "", "")
	if r, err := b.do("PUT", "", ""); err != nil || r.status != 409 && r.status != 403 { // The latter is for a key that has another bucket.
		b.t.Errorf("creating the bucket: status %d, %v", r.status, err)
	}
	list := b.request("GET", "", "")
	list.URL.Path = "/"
	wantEqual(b.t, "the bucket being listed", b.expect(200, b.sign(list)).field("Name") == b.bucket, false)
}

// An administrator's key for Alice's bucket does not reach one that Bob has under the same name.
func (c *cluster) takenName(t *testing.T, b client) {
	limit := &atollv1.CreateAccessKeyRequest{Bucket: b.bucket}
	bob := b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "bob"}))
	older := bob.in("taken-older")
	older.want(200, "PUT", "", "")
	key, used, unused := b.as(c.newKey(t, limit)), b.as(c.migratedKey(t, b.bucket)), b.as(c.migratedKey(t, b.bucket))
	key.want(200, "PUT", "report", "text")
	used.wantContent("report", "text")

	c.rename(b, "taken-renamed")
	early := b.as(c.newKey(t, limit))
	bob.want(200, "PUT", "", "")
	bob.want(200, "PUT", "private", "secret")
	for _, k := range []client{key, used, unused, early} {
		k.wantNoAccess()
	}
	c.rename(bob, "taken-newer")
	c.rename(older, b.bucket)
	used.wantNoAccess()
	used.in("taken-renamed").wantContent("report", "text")
}

func (c *cluster) boundKeys(t *testing.T, b client) {
	for _, bucket := range []string{b.bucket, b.bucket + api.BucketVersionSeparator + "1"} {
		_, err := c.root.S3.CreateAccessKey(t.Context(), &atollv1.CreateAccessKeyRequest{User: "bob", Bucket: bucket})
		clienttest.WantError(t, err, atoll.ErrDenied)
	}
	key := b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{Bucket: b.bucket}))
	b.want(204, "DELETE", "", "")
	c.awaitStatus(b, 404)
	key.want(200, "PUT", "", "") // The new bucket is Alice's again.
	key.want(200, "PUT", "private", "text")
	b.wantContent("private", "text")

	succeeds := clienttest.Succeeds(t)
	succeeds(c.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "successor"}))
	succeeds(c.root.Names.ChangeOwner(t.Context(), &atollv1.ChangeOwnerRequest{Path: b.bucket, Owner: "successor"}))
	c.awaitStatus(b, 403)
	key.wantNoAccess()

	key = b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{Bucket: b.bucket}))
	key.wantContent("private", "text")
	succeeds(c.root.Names.ChangeOwner(t.Context(), &atollv1.ChangeOwnerRequest{Path: b.bucket, Owner: "alice"}))
	succeeds(c.root.Users.DeleteUser(t.Context(), &atollv1.DeleteUserRequest{Name: "successor"}))
	key.want("InvalidAccessKeyId", "GET", "private", "")
}
