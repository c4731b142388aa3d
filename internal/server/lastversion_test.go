package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestCopiesAndClonesLeaveLastAlone(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCopiesAndClonesLeaveLastAlone)
}

func testCopiesAndClonesLeaveLastAlone(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, Options{})
	ctx, ok, c := t.Context(), succeeds(t), dialRedis(t, s)
	c.want("+OK", "SET k good")
	ok(s.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"db0"}}))
	c.want("+OK", "SET k bad")
	copyToVault(t, s, "db0")
	ok(s.control.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "db0", Name: "evidence"}))
	want(t, errorOf(s.control.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "db0@last"})), atoll.ErrInvalid)
	ok(s.control.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "db0@last"}))
	c.want("good", "GET k")
}
