package s3_test

import (
	"io"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The refusal of a large upload reaches its client, who is still sending, through a gateway that is too.
func TestRefusalsEndForwardedUploads(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRefusalsEndForwardedUploads)
}

func testRefusalsEndForwardedUploads(t *testing.T) {
	c := startCluster(t)
	b, content := c.bucket(t, "small"), string(make([]byte, 32<<20))
	putLarge := func() string {
		got, err := b.do("PUT", "large", content, "X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD", "Expect", "100-continue")
		noError(t, err)
		return got.field("Code")
	}
	b.want(200, "PUT", "kept", "old")
	files, leave := c.files(t, b.bucket)
	defer leave()
	noError(t, files.SetQuota(fs.Root, fs.Quota{Bytes: 2 << 20}))
	wantEqual(t, "the refusal by a directory's quota", putLarge(), "QuotaExceeded")
	b.wantList("", "kept")

	noError(t, files.SetQuota(fs.Root, fs.Quota{}))
	clienttest.Succeeds(t)(c.root.Names.SetQuota(t.Context(), &atollv1.SetQuotaRequest{Name: b.bucket, Bytes: 4 << 20}))
	clienttest.Eventually(t, "the medium's quota refuses", func() bool {
		b.want(204, "DELETE", "large", "") // A new quota takes a moment to apply.
		return putLarge() == "InsufficientStorage"
	})
	b.wantList("", "kept")
	b.wantContent("kept", "old")
	clienttest.Eventually(t, "the refused upload's space is free", func() bool {
		got, err := b.do("PUT", "fits", content[:1<<20])
		return err == nil && got.status == 200
	})
}

// A forwarded upload that loses its key is refused for that reason. After a 503 the client would try again.
func TestRevocationEndsForwardedUpload(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRevocationEndsForwardedUpload)
}

func testRevocationEndsForwardedUpload(t *testing.T) {
	c := startCluster(t)
	b := c.bucket(t, "uploads")
	doomed := b.as(c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"}))
	body, feed := io.Pipe()
	r := doomed.request("PUT", "k", "", "X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD", "Expect", "100-continue")
	r.Body, r.GetBody, r.ContentLength = body, nil, 1<<30
	answer := make(chan response, 1)
	go func() {
		got, err := send(doomed.sign(r))
		if err != nil {
			got.body = err.Error()
		}
		answer <- got
	}()
	defer feed.Close()
	_, err := feed.Write(make([]byte, 16<<20)) // That is more than sockets buffer, so the primary has accepted the request.
	noError(t, err)
	clienttest.Succeeds(t)(c.root.S3.RevokeAccessKey(t.Context(), &atollv1.RevokeAccessKeyRequest{Id: doomed.id}))
	clienttest.Eventually(t, "the upload is answered", func() bool {
		_, _ = feed.Write(make([]byte, 8<<10)) // The answer ends the body.
		return len(answer) > 0
	})
	if got := <-answer; got.field("Code") != "InvalidAccessKeyId" {
		t.Errorf("status %d: %s", got.status, got.body)
	}
	b.want("NoSuchKey", "GET", "k", "")
}
