package s3_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// A bucket takes its policy and its keys along, and leaves neither to a later bucket of its owner.
func (c *cluster) renamed(t *testing.T, b client) {
	ctx := t.Context()
	key := b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: b.bucket}))
	b.want(200, "PUT", "www/page", "public")
	b.want(204, "PUT", "?policy", publicPolicy(b.bucket+`\/www/*`))
	_, err := c.root.Names.Rename(ctx, &atollv1.RenameRequest{From: b.bucket, To: "Shared Files"})
	clienttest.WantError(t, err, atoll.ErrInvalid)

	c.rename(b, "renamed-new")
	moved := b.in("renamed-new")
	policy := moved.want(200, "GET", "?policy", "").body
	wantEqual(t, "the policy", policy, publicPolicy(moved.bucket+"/www/*"))
	moved.as(client{}).wantContent("www/page", "public")
	moved.want(204, "PUT", "?policy", policy)
	moved.as(key).want(200, "PUT", "private", "text")
	b.want(200, "PUT", "", "")
	key.want(403, "GET", "", "")

	clienttest.Succeeds(t)(c.root.Names.Rename(ctx, &atollv1.RenameRequest{From: b.bucket, To: moved.bucket, Replace: true}))
	moved.want(200, "PUT", "private", "of the newcomer")
	moved.as(key).wantNoAccess()
}

func (c *cluster) keyForNoBucket(t *testing.T, b client) {
	ctx := t.Context()
	clienttest.CreateVolume(t, c.primary, "no-bucket-disk", "")
	for _, name := range []string{"uploads,site", "Uploads", "no-bucket-disk"} {
		_, err := c.root.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{Bucket: name})
		clienttest.WantError(t, err, atoll.ErrInvalid)
	}
	for name, missing := range map[string]bool{b.bucket: false, "no-bucket-yet": true} {
		key, err := c.root.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{Bucket: name})
		noError(t, err)
		wantEqual(t, name+" being missing", key.BucketMissing, missing)
	}
}

func (c *cluster) servedAgain(t *testing.T, b client) {
	ctx, ok, anyone := t.Context(), clienttest.Succeeds(t), b.as(client{})
	serve := func(value string) {
		ok(c.root.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: b.bucket, Properties: map[string]string{api.BucketProperty: value}}))
	}
	move := func(from, to string) { ok(c.root.Names.Rename(ctx, &atollv1.RenameRequest{From: from, To: to})) }
	for _, way := range []struct{ leave, comeBack func() }{
		{func() { serve("") }, func() { serve(api.BucketOn) }},
		{func() { move(b.bucket, "unserved/bucket") }, func() { move("unserved/bucket", b.bucket) }},
		{
			func() { ok(c.root.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: b.bucket})) },
			func() { ok(c.root.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: b.bucket})) },
		},
	} {
		b.want(200, "PUT", "?publicAccessBlock", "<B><BlockPublicAcls>false</BlockPublicAcls></B>")
		b.want(200, "PUT", "?acl", "", "X-Amz-Acl", "public-read")
		b.want(200, "PUT", "by-acl", "public", "X-Amz-Acl", "public-read")
		b.putRules()
		anyone.wantContent("by-acl", "public")
		serve(api.BucketOn) // That changes nothing while it is served.
		anyone.wantContent("www/page", "public")
		way.leave()
		c.awaitStatus(b, 404)
		way.comeBack()
		for _, target := range []string{"www/page", "by-acl", ""} {
			anyone.want(403, "GET", target, "")
		}
		b.want("NoSuchBucketPolicy", "GET", "?policy", "")
		b.want(200, "GET", "?cors", "")
	}
}
