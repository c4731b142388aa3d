package s3_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A copy has a bucket's versions, delete markers, retentions and legal holds, under any name.
func TestRestoredCopyKeepsObjectVersions(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ok := startEmpty(t, encryptedStore(t)), clienttest.Succeeds(t)
		ok(c.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice"}))
		c.alice = c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"})
		b := c.lockedBucket(t, "backups")
		put := func(content string) string {
			return "k?versionId=" + b.want(200, "PUT", "k", content).header.Get("X-Amz-Version-Id")
		}
		free, held, retained := put("free"), put("held"), b.putLocked("k", "COMPLIANCE")
		b.want(200, "PUT", held+"&legal-hold", "<H><Status>ON</Status></H>")
		b.want(204, "DELETE", "k", "")
		c.copy(t, "backups")

		c.restore(t, &atollv1.RestoreFromRemoteRequest{Copies: []string{"backups"}, NewName: "drill"})
		drill := b.in("drill")
		listing := strings.Replace(drill.want(200, "GET", "?versions", "").body, "drill", "backups", 1)
		wantEqual(t, "the listing", listing, b.want(200, "GET", "?versions", "").body)
		wantEqual(t, "the retention", drill.want(200, "GET", retained+"&retention", "").body, b.want(200, "GET", retained+"&retention", "").body)
		drill.want(404, "GET", "k", "")
		drill.wantContent(free, "free")
		drill.want(403, "DELETE", held, "")
		drill.want(403, "DELETE", retained, "")
		drill.want(204, "DELETE", free, "")
		ok(c.root.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "drill", Now: true}))
	})
}
