package s3_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func lifecycleOf(rules, idBytes int) string {
	var b strings.Builder
	for i := range rules {
		fmt.Fprintf(&b, `<Rule><ID>%0*d</ID><Status>Enabled</Status><Filter><Prefix>logs/%d/</Prefix></Filter><Expiration><Days>9</Days></Expiration></Rule>`, idBytes, i, i)
	}
	return "<LifecycleConfiguration>" + b.String() + "</LifecycleConfiguration>"
}

func TestLargestLifecycleIsRestored(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		store := encryptedStore(t)
		old := startEmpty(t, store)
		clienttest.Succeeds(t)(old.root.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice"}))
		old.alice = old.newKey(t, &atollv1.CreateAccessKeyRequest{User: "alice"})
		b := old.bucket(t, "site")
		b.want(200, "PUT", "?lifecycle", lifecycleOf(1000, 108))
		wantNote(t, b.want("InvalidRequest", "PUT", "?lifecycle", lifecycleOf(1001, 4)).body, "at most 1000 rules")
		wantNote(t, b.want("InvalidRequest", "PUT", "?lifecycle", lifecycleOf(1000, 120)).body, "fewer or shorter rules")
		old.copy(t, "site")
		awaitLeader()
		clienttest.Stop(t, old.primary)

		fresh := startEmpty(t, store)
		fresh.restore(t, &atollv1.RestoreFromRemoteRequest{Live: true})
		fresh.resumeAccess(t)
		wantEqual(t, "the rules", strings.Count(b.at(fresh.primary).want(200, "GET", "?lifecycle", "").body, "<Rule>"), 1000)
	})
}
