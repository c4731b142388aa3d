package s3_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The API asks before a lifecycle makes objects expire sooner, and counts them. S3 does not ask.
func TestExpiryNeedsAConfirmation(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c, ctx := startCluster(t), t.Context()
		b, alice := c.bucket(t, "site"), c.login(t, "alice", "a")
		b.want(200, "PUT", "?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
		for _, key := range []string{"logs/a", "logs/b", "index", "index"} {
			b.want(200, "PUT", key, "12345")
		}
		rule := func(prefix, action string) string {
			return fmt.Sprintf("<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>%s</Prefix></Filter>%s</Rule></LifecycleConfiguration>", prefix, action)
		}
		after := func(days int) string { return fmt.Sprintf("<Expiration><Days>%d</Days></Expiration>", days) }
		for _, step := range []struct{ text, loss string }{
			{rule("tmp/", after(1)), ""},
			{rule("logs/", after(30)), "2 objects (10B)"},
			{rule("logs/", after(60)), ""},
			{rule("", after(60)), "1 object (5B)"},
			{rule("", after(7)), "3 objects (15B)"},
			{rule("", "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"), "1 object (5B)"},
			{"", ""},
		} {
			before := documentsOf(t, alice, "site")["lifecycle"]
			q := &atollv1.SetBucketRulesRequest{Name: "site", Part: "lifecycle", Text: step.text, Revision: before.Revision}
			_, err := alice.S3.SetBucketRules(ctx, q)
			if step.loss == "" {
				noError(t, err)
				continue
			}
			if loss, is := errors.AsType[*api.Loss](err); !is || !strings.Contains(loss.Summary, step.loss) {
				t.Fatalf("%s: got %v, want the loss of %s", step.text, err, step.loss)
			}
			wantEqual(t, "the rules after a refusal", documentsOf(t, alice, "site")["lifecycle"].Text, before.Text)
			clienttest.Succeeds(t)(alice.S3.SetBucketRules(api.Confirmed(ctx), q))
		}
		b.want(200, "PUT", "?lifecycle", rule("", after(1)))
	})
}
