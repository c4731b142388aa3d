package server

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Two disks of one machine satisfy a minimum of two only while the cluster has no other machine.
func TestMinReplicasCountsHosts(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testMinReplicasCountsHosts)
}

func testMinReplicasCountsHosts(t *testing.T) {
	ctx := t.Context()
	first := start(t, testConfig(t, testDir(t), "--host", "a", "--disk", testDir(t), "--disk", testDir(t), "--redis", "127.0.0.1:0"), Options{})
	c, media := client(t, first), threeKinds{t, first}
	for _, kind := range media.names() {
		request := &atollv1.CreateVolumeRequest{Name: kind, Kind: kind, Replicas: 2, MinReplicas: 2}
		if kind == "volume" {
			request.SizeBytes = 64 << 20
		}
		succeeds(t)(c.Volumes.CreateVolume(ctx, request))
	}
	_, wait := media.write("a")
	wait()

	cfg := storageConfig(t, first, "--host", "b")
	second := start(t, cfg, Options{})
	eventually(t, "status says that writes need both hosts", func() bool { return strings.Contains(statusOf(t, first).Availability, "servers a and b") })
	_, err := first.control.Hosts.StartMaintenance(ctx, &atollv1.StartMaintenanceRequest{Host: "b", Duration: durationpb.New(time.Hour), DryRun: true})
	if err == nil || !strings.Contains(err.Error(), "min-replicas") {
		t.Errorf("the maintenance of b: %v", err)
	}
	mustStop(t, second)
	eventually(t, "status says that writes wait", func() bool { return strings.Contains(statusOf(t, first).Availability, "writes wait") })
	listed, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "volume"})
	is(t, "critical")(listed.GetHealth(), err)
	detailed, err := first.control.Insight.GetMediumHealth(ctx, &atollv1.GetMediumHealthRequest{Name: "volume"})
	is(t, "critical")(detailed.GetHealth(), err)
	media.waitsUntil("b", func() { start(t, cfg, Options{}) })
}
