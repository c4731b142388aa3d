package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestCloneReportsSharedRedundancy(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCloneReportsSharedRedundancy)
}

func testCloneReportsSharedRedundancy(t *testing.T) {
	s, ctx := start(t, testConfig(t, testDir(t)), Options{}), t.Context()
	b := s.control
	set := func(name, redundancy, shared string) {
		t.Helper()
		v, err := b.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: name, Redundancy: redundancy})
		is(t, shared)(v.GetSharedRedundancy(), err)
	}
	wantWeak := func(shared string) {
		t.Helper()
		v, err := b.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "clone"})
		is(t, shared+" degraded degraded")(v.GetSharedRedundancy()+" "+v.GetHealth()+" "+statusOf(t, s).Health, err)
	}
	succeeds(t)(b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "parent", SizeBytes: 1 << 20, Redundancy: "replicas=1"}))
	writeAndClose(t, s, "parent")
	succeeds(t)(b.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "parent", Name: "clone"}))
	set("clone", "replicas=3", "replicas=1")
	wantWeak("replicas=1")
	succeeds(t)(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "parent"}))
	noError(t, health.NewReplicaAudit(s.monitor).Run(ctx, s.cat.State()))
	wantWeak("replicas=1")
	succeeds(t)(b.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: "clone"}))
	awaitHealthy(t, s)

	succeeds(t)(b.Names.Rename(ctx, &atollv1.RenameRequest{From: "clone", To: "parent"}))
	succeeds(t)(b.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "parent", Name: "clone"}))
	set("parent", "ec=2+1", "")
	noError(t, health.NewReplicaAudit(s.monitor).Run(ctx, s.cat.State()))
	wantWeak("ec=2+1")
}
