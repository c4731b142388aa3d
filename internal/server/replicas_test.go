package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// An erasure code counts for health while a medium wants it or holds shards of it.
func TestUnusedCodesAreForgotten(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testUnusedCodesAreForgotten)
}

func testUnusedCodesAreForgotten(t *testing.T) {
	s := codedServer(t, 4)
	defer mustStop(t, s)
	b, ctx := s.control, t.Context()
	eventually(t, "nodes up", func() bool { return b.Manage.Policies.ActiveNodes() == 4 })
	listed := func(code catalog.Code) bool {
		if err := (health.NewReplicaAudit(s.monitor)).Run(ctx, s.cat.State()); err != nil {
			t.Fatal(err)
		}
		return s.cat.State().Codes[code]
	}
	deleted, changed := catalog.Code{Data: 3, Parity: 1}, catalog.Code{Data: 2, Parity: 2}
	for name, code := range map[string]catalog.Code{"deleted": deleted, "changed": changed} {
		if _, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 64 << 20, Redundancy: "ec=" + code.String()}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "deleted"}); err != nil {
		t.Fatal(err)
	}
	if !listed(deleted) {
		t.Error("the code of a medium in the trash is forgotten")
	}
	if _, err := b.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the deleted medium's code is forgotten", func() bool { return !listed(deleted) })

	dev := open(t, s, "changed")
	defer export.Release(dev)
	noise(t, dev, 24, 1)
	recode(t, s, "changed")
	inject := func(fault string) {
		for _, id := range []atoll.NodeID{1, 2, 3} {
			if _, err := s.disks.Inject(ctx, id, fault, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	inject("kill") // This keeps the shards in place.
	if _, err := b.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "changed", Redundancy: "replicas=3"}); err != nil {
		t.Fatal(err)
	}
	s.monitor.KeepAllReplicas(ctx)
	if !listed(changed) {
		t.Error("a code is forgotten while its shards exist")
	}
	inject("revive")
	eventually(t, "the former code is forgotten", func() bool { s.monitor.KeepAllReplicas(ctx); return !listed(changed) })
	same(t, dev, 24, 1)
}

// A server does not wait for more replicas than the leader is going to give.
func TestReplicasFollowTheLeader(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testReplicasFollowTheLeader)
}

func testReplicasFollowTheLeader(t *testing.T) {
	first := start(t, testConfig(t, testDir(t), "--host", "a", "--disk", testDir(t), "--replicas", "1"), Options{})
	defer mustStop(t, first)
	second := start(t, testConfig(t, testDir(t), "--host", "b", "--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	defer mustStop(t, second)
	create(t, second, "v", "writethrough")
	defer mustStop(t, joinHost(t, first, "c", "node"))
	eventually(t, "two nodes", func() bool { return second.control.Manage.Policies.ActiveNodes() == 2 })
	awaitHealthy(t, second)
}
