package s3_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

func (c *cluster) restoredPaths(t *testing.T, b client) {
	ctx, tree := t.Context(), files.At(c.root.Do, b.bucket)
	wantSamples := b.putSamples()
	b.want(200, "PUT", "other/", "", "X-Amz-Meta-Mode", "448")
	noError(t, tree.Put(ctx, "other/unlabelled", strings.NewReader(strings.Repeat("x", 100_000)), -1, files.Attrs{}))
	untouched := b.want(200, "HEAD", "other/unlabelled", "").header.Get("Etag")
	clienttest.Succeeds(t)(c.root.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{b.bucket}, Name: "v"}))
	damageAndRestore := func(paths ...string) {
		b.want(204, "DELETE", "dir/plain", "")
		b.want(204, "DELETE", "other/", "")
		b.want(200, "PUT", "multipart", "overwritten")
		for _, p := range paths {
			noError(t, files.At(c.root.Do, b.bucket+"@v").CopyTo(ctx, p, tree, p))
		}
	}

	damageAndRestore("")
	wantEqual(t, "the untouched file's ETag", b.want(200, "HEAD", "other/unlabelled", "").header.Get("Etag"), untouched)
	wantEqual(t, "the directory's metadata", b.want(200, "HEAD", "other/", "").header.Get("X-Amz-Meta-Mode"), "448")
	noError(t, tree.Remove(ctx, "other", true))
	wantSamples(b)
	for _, p := range []string{"dir", "dir/plain"} {
		damageAndRestore(p, "multipart")
		wantSamples(b)
		b.want(204, "DELETE", "dir/plain", "")
		b.wantList("", "multipart") // The restored directory goes with its last object.
	}
}
