package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestS3WaitsForFinalization(t *testing.T) {
	virtualtest.Run(t, testS3WaitsForFinalization)
}

func testS3WaitsForFinalization(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	mustStop(t, start(t, cfg, Options{level: catalog.LevelS3 - 1}))
	s := start(t, cfg, Options{})
	defer mustStop(t, s)
	c, bucket := clienttest.API(t, s), map[string]string{api.BucketProperty: api.BucketOn}
	for _, err := range []error{
		clienttest.ErrorOf(c.S3.CreateAccessKey(t.Context(), &atollv1.CreateAccessKeyRequest{})),
		clienttest.ErrorOf(c.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "new", Kind: "fs", Properties: bucket})),
		clienttest.ErrorOf(c.Names.SetProperties(t.Context(), &atollv1.SetPropertiesRequest{Path: "old", Properties: bucket})),
	} {
		if !errors.Is(err, atoll.ErrUnsupported) || !strings.Contains(err.Error(), "atoll cluster finalize") {
			t.Errorf("before the upgrade is finalized: %v", err)
		}
	}
}
