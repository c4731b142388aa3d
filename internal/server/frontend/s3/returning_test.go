package s3_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestObjectsThatReturn(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx, must := startCluster(t), t.Context(), clienttest.Succeeds(t)
		b, tree := c.bucket(t, "notes"), files.At(c.root.Do, "notes")
		must(tree.SetTrash(ctx, 1))
		b.want(200, "PUT", "?publicAccessBlock", allowPublicACLs)
		b.want(200, "PUT", "k", "x", "X-Amz-Acl", "public-read")
		isPublic := func() bool { return strings.Contains(b.want(200, "GET", "k?acl", "").body, "AllUsers") }
		wantEqual(t, "the upload is public", isPublic(), true)
		clienttest.CreateVersion(t, c.root, "v", "notes")
		b.want(204, "DELETE", "k", "")
		var hour string
		for e, err := range tree.List(ctx, fs.TrashDir, false) {
			hour = e.Path
			must(nil, err)
		}
		must(tree.PutBack(ctx, hour))
		wantEqual(t, "what is put back is public", isPublic(), false)

		b.want(200, "PUT", "?lifecycle", "<L><Rule><Status>Enabled</Status><Prefix>k</Prefix><Expiration><Date>1999-01-01T00:00:00Z</Date></Expiration></Rule></L>")
		version := files.At(c.root.Do, "notes@v")
		for _, err := range []error{
			clienttest.ErrorOf(tree.PutBack(ctx, hour)),
			clienttest.ErrorOf(c.root.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "notes@v"})),
			version.CopyTo(ctx, "k", tree, "k"),
		} {
			clienttest.WantError(t, err, api.ErrUnconfirmed)
		}
		must(nil, version.CopyTo(api.Confirmed(ctx), "k", tree, "k"))
	})
}

func TestDefaultRetentionAdmitsNoUnlockedFile(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx := startCluster(t), t.Context()
		b, tree := c.bucket(t, "notes"), files.At(c.root.Do, "notes")
		put := func(path string) error { return tree.Put(ctx, path, strings.NewReader("x"), 1, files.Attrs{}) }
		b.want(200, "PUT", "?versioning", "<V><Status>Enabled</Status></V>")
		noError(t, put("earlier"))
		clienttest.CreateVersion(t, c.root, "v", "notes")
		noError(t, tree.Remove(ctx, "earlier", false))
		b.want(200, "PUT", "?object-lock", "<C><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></C>")
		clienttest.WantError(t, put("later"), atoll.ErrDenied)
		b.want(404, "HEAD", "later", "")
		noError(t, files.At(c.root.Do, "notes@v").CopyTo(ctx, "earlier", tree, "earlier"))
		wantEqual(t, "the restored file's lock", b.want(200, "GET", "earlier", "").header.Get("X-Amz-Object-Lock-Mode"), "GOVERNANCE")
	})
}
