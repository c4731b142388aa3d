package s3_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestProtocolOfRestoredVersions(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx := startCluster(t), t.Context()
		b, tree := c.bucket(t, "notes"), files.At(c.root.Do, "notes")
		top, err := tree.Stat(ctx, "")
		noError(t, err)
		wantEqual(t, "the top directory's mode", top.Mode, "0700")
		b.want(200, "PUT", "unchanged", "x")
		b.want(200, "PUT", "?versioning", "<V><Status>Enabled</Status></V>")
		b.want(200, "PUT", "d/a", "monday", "X-Amz-Meta-Day", "1")
		clienttest.CreateVersion(t, c.root, "v", "notes")
		replaced := b.want(200, "PUT", "d/a", "tuesday").header.Get("X-Amz-Version-Id")
		b.want(200, "PUT", "?object-lock", "<C><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></C>")

		noError(t, files.At(c.root.Do, "notes@v").CopyTo(ctx, "", tree, ""))
		got := b.want(200, "GET", "d/a", "")
		wantEqual(t, "the restored object", got.body+got.header.Get("Etag")+got.header.Get("X-Amz-Meta-Day"), "monday"+etagOf("monday")+"1")
		wantEqual(t, "its lock", got.header.Get("X-Amz-Object-Lock-Mode"), "GOVERNANCE")
		wantEqual(t, "the replaced version", b.want(200, "GET", "d/a?versionId="+replaced, "").body, "tuesday")
		wantEqual(t, "the number of versions", strings.Count(b.want(200, "GET", "?versions", "").body, "<Version>"), 4)
	})
}
