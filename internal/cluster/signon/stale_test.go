package signon_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The provider copies the groups of the sign-in into every token, and leaves an empty claim out of its UserInfo.
func TestGroupsOfUserInfoCount(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster) {
		c.provider.put("alice", "alice", "ops")
		c.provider.inject(faults{claims: object{"groups": "ops"}})
		c.signIn("alice")
		c.provider.put("alice", "alice", "staff")
		within(t, recheck+closing, "alice is no administrator", func() bool { return !c.user("alice").Admin })
		c.provider.put("alice", "alice")
		within(t, recheck+closing, "alice is suspended", func() bool { return c.suspended("alice") != "" })

		failing := failsAt("userinfo", http.StatusUnauthorized)
		failing.claims = object{"groups": "ops"}
		c.provider.inject(failing)
		c.provider.awaitRefreshes(t, 2)
		wantText(t, c.suspended("alice"), "no group")

		c.provider.put("bob", "bob") // UserInfo has never had his groups, so the token's count.
		bob := c.as(c.signIn("bob"))
		c.provider.awaitRefreshes(t, 3)
		if err := works(t, bob); err != nil || strings.Contains(c.doctor(), "not confirmed") {
			t.Errorf("bob: %v\n%s", err, c.doctor())
		}
	})
}

func TestSignInIsNeededOncePerLoginLife(t *testing.T) {
	tiertest.Standard(t)
	runCluster(t, func(t *testing.T, c *cluster) {
		c.settings.LoginLife = durationpb.New(time.Minute)
		clienttest.NoError(t, c.set(""))
		key, err := c.as(c.signIn("alice")).S3.CreateAccessKey(t.Context(), &atollv1.CreateAccessKeyRequest{})
		clienttest.NoError(t, err)
		time.Sleep(time.Minute / 2)
		if !c.listsBuckets(key) {
			t.Fatal("the key has ended early")
		}
		within(t, time.Minute/2+closing, "the key ends", func() bool { return !c.listsBuckets(key) })
		time.Sleep(2 * recheck)
		wantText(t, c.suspended("alice"), "has not signed in")
		c.signIn("alice")
		eventually(t, "the key works again", func() bool { return c.listsBuckets(key) })
	}, "--s3", "127.0.0.1:0")
}

// Keycloak refuses refresh tokens while it cannot reach its directory, and accepts the same ones afterwards.
func TestRefusalIsFinalOnlyAfterTheGracePeriod(t *testing.T) {
	tiertest.Standard(t)
	runCluster(t, func(t *testing.T, c *cluster) {
		c.provider.put("bob", "bob", "staff")
		alice, bob := c.as(c.signIn("alice")), c.as(c.signIn("bob"))
		refuseAll := func() {
			c.provider.inject(faults{at: "token", answer: func(w http.ResponseWriter, _ *http.Request) {
				reply(w, http.StatusBadRequest, object{"error": "invalid_grant"})
			}})
			within(t, recheck+closing, "both are suspended", func() bool { return works(t, alice) != nil && works(t, bob) != nil })
		}
		refuseAll()
		c.provider.inject(faults{})
		within(t, recheck+closing, "their passwords work again", func() bool { return works(t, alice) == nil && works(t, bob) == nil })

		refuseAll()
		eventually(t, "the passwords are deleted", func() bool { return strings.Contains(c.events(), "alice: its passwords are deleted") })
		c.provider.inject(faults{})
		time.Sleep(2 * recheck)
		clienttest.WantError(t, works(t, alice), atoll.ErrDenied)
	})
}
