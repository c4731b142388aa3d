package s3_test

import (
	"io"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/tiertest"
)

// A forwarded upload that loses its key is refused for that reason. After a 503 the client would try again.
func TestRevocationEndsForwardedUpload(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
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
