package s3_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestImportedKeyWorksAndIsRestored(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		const id, secret = "shop.app@web", "s3cr/t +ü,#1"
		store := encryptedStore(t)
		old := startEmpty(t, store)
		clienttest.Succeeds(t)(old.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice"}))
		request := &atollv1.CreateAccessKeyRequest{User: "alice", Bucket: "site", ImportId: id, ImportSecret: secret}
		clienttest.WantError(t, old.primary.Control().Gate.Authorize(t.Context(), api.Caller{Name: "alice"}, request), atoll.ErrDenied)
		old.alice = old.newKey(t, request)
		wantEqual(t, "the secret in the response", old.alice.secret, "")
		for _, bad := range []struct {
			id, secret string
			want       error
		}{
			{id, "another secret", atoll.ErrExist}, {"", secret, atoll.ErrInvalid}, {secret, id, atoll.ErrInvalid},
			{"abc", "", atoll.ErrInvalid}, {"abc", secret + "\r", atoll.ErrInvalid}, {strings.Repeat("a", 129), secret, atoll.ErrInvalid},
		} {
			_, err := old.root.S3.CreateAccessKey(t.Context(), &atollv1.CreateAccessKeyRequest{ImportId: bad.id, ImportSecret: bad.secret})
			clienttest.WantError(t, err, bad.want)
			wantEqual(t, "a secret in the error", strings.Contains(err.Error(), "s3cr"), false)
		}
		old.alice.secret = secret
		b := old.bucket(t, "site")
		b.want(200, "PUT", "k", "text")
		b.in("other").want("AccessDenied", "PUT", "", "")
		old.copy(t, "site")
		awaitLeader()
		clienttest.Stop(t, old.primary)

		fresh := startEmpty(t, store)
		fresh.restore(t, &atollv1.RestoreFromRemoteRequest{Live: true})
		fresh.resumeAccess(t)
		b.at(fresh.primary).wantContent("k", "text")
		clienttest.Succeeds(t)(fresh.root.S3.RevokeAccessKey(t.Context(), &atollv1.RevokeAccessKeyRequest{Id: id}))
		b.at(fresh.primary).want("InvalidAccessKeyId", "GET", "k", "")
	})
}
