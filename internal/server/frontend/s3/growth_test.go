package s3_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestGrowthBucketsInTurn(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, func(t *testing.T) {
		s := servertest.NewForManyMedia(t, "--s3", "127.0.0.1:0", "--redis", "none")
		c := &cluster{gateway: s, root: clienttest.API(t, s)}
		root := c.newKey(t, &atollv1.CreateAccessKeyRequest{User: "root"})
		servertest.UseInTurn(t, s, "buckets", func(name string) {
			root.in(name).want(200, "PUT", "", "")
			root.in(name).want(200, "PUT", "key", name)
		}, func(name string) {
			got := root.in(name).want(200, "GET", "key", "").body
			if got != name {
				t.Errorf("bucket %s holds %q", name, got)
			}
		})
	})
}
