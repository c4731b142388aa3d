package s3_test

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

func (c *cluster) keptVersions(t *testing.T, b client) {
	b.want(200, "PUT", "k", "kept")
	clienttest.CreateVersion(t, c.root, "monday", b.bucket)
	b.want(204, "DELETE", "k", "")
	b.want("BucketNotEmpty", "DELETE", "", "")
	b.in(b.bucket+"--at--monday").wantContent("k", "kept")
	clienttest.Succeeds(t)(c.root.Versions.DeleteVersion(t.Context(), &atollv1.DeleteVersionRequest{Name: b.bucket + "@monday"}))
	b.want(204, "DELETE", "", "")
}

// early reports whether a request is answered although it should be waiting. A slow machine can only hide that.
func early[T any](answer <-chan T) bool {
	time.Sleep(100 * time.Millisecond)
	return len(answer) > 0
}

// A deletion reserves the medium, which fails while it has another user and keeps new ones out.
func (c *cluster) reserved(t *testing.T, b client) {
	_, leave := c.files(t, b.bucket)
	defer leave()
	handle, _ := clienttest.Handle(c.primary, b.bucket)
	_, leaveOther := c.files(t, b.bucket)
	if end, ok := handle.TryReserve(); ok {
		end()
		t.Error("a medium with two users was reserved")
	}
	leaveOther()
	var end func()
	clienttest.Eventually(t, "the medium is reserved", func() (ok bool) { end, ok = handle.TryReserve(); return ok })
	answer := make(chan response, 1)
	go func() {
		got, _ := b.do("PUT", "k", "") // An error leaves the status 0.
		answer <- got
	}()
	wantEqual(t, "a write to a reserved medium", early(answer), false)
	end()
	wantEqual(t, "the status afterwards", (<-answer).status, 200)
}

// Of a completion and an abort that overlap, exactly one succeeds.
func (c *cluster) endedOnce(t *testing.T, b client) {
	id := b.createUpload("k")
	parts := completion(b.uploadPart("k", id, 1, "part"))
	files, leave := c.files(t, b.bucket)
	defer leave()
	release, err := files.Claim(t.Context(), id)
	noError(t, err)
	answers := make(chan int, 2)
	for method, body := range map[string]string{"POST": parts, "DELETE": ""} {
		go func() {
			got, _ := b.do(method, "k?uploadId="+id, body) // An error leaves the status 0.
			answers <- got.status
		}()
	}
	wantEqual(t, "the end of a claimed upload", early(answers), false)
	release()
	first, second := <-answers, <-answers
	wantEqual(t, "the loser's status", max(first, second), 404)
	b.wantList("", map[int]string{200: "k", 204: ""}[min(first, second)])
}

// The pages of a former bucket and of its clones still need the level of buckets.
func (c *cluster) former(t *testing.T, b client) {
	clienttest.Succeeds(t)(c.root.Names.SetProperties(t.Context(), &atollv1.SetPropertiesRequest{Path: b.bucket, Properties: map[string]string{api.BucketProperty: ""}}))
	clienttest.Succeeds(t)(c.root.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: b.bucket, Name: "former-clone"}))
	cat := c.primary.Env().Catalog
	for _, name := range []string{b.bucket, "former-clone"} {
		rec, err := cat.MediumByName(t.Context(), name)
		noError(t, err)
		wantEqual(t, name+" being a bucket", rec.Props[api.BucketProperty], "")
		wantEqual(t, "the level of "+name, ingest.LayoutOf(rec).Level, catalog.LevelS3)
	}
}
