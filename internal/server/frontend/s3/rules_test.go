package s3_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// login returns a user's client at the gateway.
func (c *cluster) login(t *testing.T, user, password string) *api.Client {
	t.Helper()
	client, err := virtualtest.NewAPIClient("unix:"+c.gateway.Socket(), api.Credential{User: user, Password: password}, nil)
	noError(t, err)
	t.Cleanup(client.Close)
	return client
}

func documentsOf(t *testing.T, c *api.Client, bucket string) map[string]*atollv1.BucketDocument {
	t.Helper()
	r, err := c.S3.GetBucketRules(t.Context(), &atollv1.GetBucketRulesRequest{Name: bucket})
	noError(t, err)
	return map[string]*atollv1.BucketDocument{"policy": r.Policy, "lifecycle": r.Lifecycle, "cors": r.Cors}
}

func corsOf(origin, method string) string {
	return fmt.Sprintf("<CORSConfiguration><CORSRule><AllowedOrigin>%s</AllowedOrigin><AllowedMethod>%s</AllowedMethod></CORSRule></CORSConfiguration>", origin, method)
}

// The API accepts and refuses the documents that S3 does, in the same words, and loses no concurrent change.
func TestBucketRulesThroughTheAPI(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx := startCluster(t), t.Context()
		b, alice := c.bucket(t, "site"), c.login(t, "alice", "a")
		set := func(part, text, revision string) error {
			return clienttest.ErrorOf(alice.S3.SetBucketRules(ctx, &atollv1.SetBucketRulesRequest{Name: "site", Part: part, Text: text, Revision: revision}))
		}
		for part, doc := range map[string]struct{ good, other, bad string }{
			"policy":    {publicPolicy("site/a*"), publicPolicy("site/b*"), publicPolicy("elsewhere/*")},
			"lifecycle": {lifecycleOf(2, 4), lifecycleOf(3, 4), strings.Replace(lifecycleOf(1, 4), "<Status>", "<Transition/><Status>", 1)},
			"cors":      {corsOf("*", "GET"), corsOf("*", "PUT"), corsOf("*", "PATCH")},
		} {
			none := documentsOf(t, alice, "site")[part]
			wantEqual(t, part, none.Text, "")
			refusal, err := b.do("PUT", "?"+part, doc.bad)
			noError(t, err)
			err = set(part, doc.bad, none.Revision)
			clienttest.WantError(t, err, atoll.ErrInvalid)
			if words := strings.TrimSuffix(refusal.field("Message"), "."); words == "" || !strings.Contains(err.Error(), words) {
				t.Errorf("%s: the API says %q, and S3 %q", part, err, words)
			}

			noError(t, set(part, doc.good, none.Revision))
			good := documentsOf(t, alice, "site")[part]
			wantEqual(t, part, good.Text, b.want(200, "GET", "?"+part, "").body)
			noError(t, set(part, good.Text, good.Revision))
			wantEqual(t, "the revision after saving the same "+part, documentsOf(t, alice, "site")[part].Revision, good.Revision)

			clienttest.Succeeds(t)(b.do("PUT", "?"+part, doc.other))
			other := documentsOf(t, alice, "site")[part]
			revision := func() int64 {
				m, err := c.primary.Env().Catalog.MediumByName(ctx, "site")
				noError(t, err)
				return m.Rev
			}
			written := revision()
			for _, text := range []string{doc.good, ""} {
				clienttest.WantError(t, set(part, text, good.Revision), atoll.ErrConflict)
				clienttest.WantError(t, set(part, text, ""), atoll.ErrConflict)
			}
			wantEqual(t, "the record's revision after conflicts", revision(), written)
			wantEqual(t, part+" after conflicts", b.want(200, "GET", "?"+part, "").body, other.Text)
			noError(t, set(part, "", other.Revision))
			b.want(404, "GET", "?"+part, "")
		}
		clienttest.WantError(t, set("tagging", "", ""), atoll.ErrInvalid)

		before := documentsOf(t, alice, "site")
		var wg sync.WaitGroup
		results := make([]error, 4)
		for i := range results {
			wg.Go(func() { results[i] = set("cors", corsOf(fmt.Sprint("https://", i), "GET"), before["cors"].Revision) })
		}
		wg.Wait()
		wantEqual(t, "the writers that succeed", len(slices.DeleteFunc(results, func(err error) bool { return err != nil })), 1)

		b.want(200, "PUT", "?publicAccessBlock", "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy></PublicAccessBlockConfiguration>")
		clienttest.WantError(t, set("policy", publicPolicy("site/*"), before["policy"].Revision), atoll.ErrDenied)
		clienttest.Eventually(t, "an event says who has made the bucket public", func() bool {
			events, _, err := c.primary.Env().Catalog.Events(ctx, "")
			noError(t, err)
			return slices.ContainsFunc(events, func(e catalog.Event) bool { return e.Text == "make bucket public" && e.Actor == "alice" })
		})
	})
}

// GetPermissions answers by the caller's rights, and asking leaves no event.
func TestPermissions(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx, ok := startCluster(t), t.Context(), clienttest.Succeeds(t)
		c.bucket(t, "site")
		c.lockedBucket(t, "vault")
		for _, user := range []string{"read", "write", "none"} {
			ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: user, Password: "p"}))
			ok(c.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "site", User: user, Access: user}))
		}
		ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "csi", Password: "p", Directory: "pvc"}))
		ok(c.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "pvc/disk", SizeBytes: 1 << 20, Owner: "csi"}))
		begin := time.Now() // The gateway's joining has left events before.
		request := &atollv1.GetPermissionsRequest{
			Names: []string{"site", "vault", "pvc/disk", "missing", "no//name"},
			Calls: strings.Fields("ChangeOwner CloneVersion CreateVersion ListVersions MoveToTrash RestoreVersion SetBucketRules SetGrant SetLimits"),
		}
		const owns = "CloneVersion CreateVersion ListVersions MoveToTrash RestoreVersion SetBucketRules SetGrant"
		const ownsLocked = "CloneVersion CreateVersion ListVersions SetBucketRules SetGrant"
		for client, want := range map[*api.Client]string{
			c.login(t, "alice", "a"): "site [" + owns + "]; vault [" + ownsLocked + "] locked",
			c.login(t, "read", "p"):  "site [ListVersions] read-only",
			c.login(t, "write", "p"): "site [ListVersions]",
			c.login(t, "none", "p"):  "",
			c.login(t, "csi", "p"):   "pvc/disk [" + owns + " SetLimits]",
			c.root: "site [ChangeOwner " + owns + " SetLimits]; vault [ChangeOwner " + ownsLocked + " SetLimits] locked; " +
				"pvc/disk [ChangeOwner " + owns + " SetLimits]",
		} {
			answer, err := client.Insight.GetPermissions(ctx, request)
			noError(t, err)
			var got []string
			for _, p := range answer.Media {
				got = append(got, fmt.Sprint(p.Name, " ", p.Calls)+map[bool]string{true: " read-only"}[p.ReadOnly != ""]+map[bool]string{true: " locked"}[p.HoldsLocks])
			}
			wantEqual(t, "permissions", strings.Join(got, "; "), want)
		}

		// The socket is on a server's machine, where locks do not keep an administrator from adding one.
		answer, err := c.root.Insight.GetPermissions(ctx, &atollv1.GetPermissionsRequest{Calls: []string{"CreateToken"}})
		noError(t, err)
		wantEqual(t, "the cluster's calls", fmt.Sprint(answer.Calls), "[CreateToken]")
		_, err = c.root.Insight.GetPermissions(ctx, &atollv1.GetPermissionsRequest{Calls: []string{"Fly"}})
		clienttest.WantError(t, err, atoll.ErrInvalid)
		_, err = c.root.Insight.GetPermissions(ctx, &atollv1.GetPermissionsRequest{Names: make([]string, 101)})
		clienttest.WantError(t, err, atoll.ErrTooLarge)

		ok(c.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "vault", User: "read", Access: "read"}))
		var events []catalog.Event
		clienttest.Eventually(t, "the last call's event is recorded", func() bool {
			events, _, err = c.primary.Env().Catalog.Events(ctx, "")
			noError(t, err)
			return slices.ContainsFunc(events, func(e catalog.Event) bool { return e.Object == "vault" && strings.HasPrefix(e.Text, "grant") })
		})
		if i := slices.IndexFunc(events, func(e catalog.Event) bool { return e.Kind == "security" && e.Time.After(begin) }); i >= 0 {
			t.Errorf("asking has left the event %q", events[i].Text)
		}
	})
}
