package server

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A medium may take a version whose checkpoint needs a node that is down. A rule goes on copying the other media.
func TestRuleOutlastsStuckCheckpoint(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	if !virtualtest.Available() {
		tiertest.NotApplicable(t, "it takes eight minutes in real time")
	}
	virtualtest.Run(t, func(t *testing.T) {
		ctx, must := t.Context(), succeeds(t)
		first := start(t, testConfig(t, testDir(t), "--roles", "controller,gateway"), Options{})
		second := start(t, testConfig(t, testDir(t), clienttest.GatewayFlags(t, first)...), Options{})
		addNode := func(host string) *Server {
			flags := []string{"--roles", "node", "--host", host, "--disk", testDir(t), "--join", first.cfg.Listen, "--token", token(t, first, 0)}
			return start(t, testConfig(t, testDir(t), flags...), Options{})
		}
		c, block := client(t, first), make([]byte, atoll.BlockSize)
		block[0] = 1
		create := func(name string) {
			must(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 30, Replicas: 1}))
			disk := dialNBD(t, second, name)
			defer disk.Close()
			noError(t, disk.WriteAt(ctx, block, atoll.BlockSize, true))
			must(c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}})) // This stores the map.
		}
		absent := addNode("absent")
		create("closed")
		create("stuck")
		time.Sleep(time.Minute)             // The media close, and the next primary has no map in its cache.
		stuck := dialNBD(t, first, "stuck") // Only at the leader does a snapshot succeed without its checkpoint.
		defer stuck.Close()
		noError(t, stuck.ReadAt(ctx, make([]byte, atoll.BlockSize), 512<<20)) // This loads the map's node, but not its leaf.
		mustStop(t, absent)
		addNode("present")
		time.Sleep(time.Minute)
		create("whole")
		noError(t, stuck.WriteAt(ctx, block, 0, true))

		must(first.control.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
		must(first.control.Remotes.SetRemoteRule(ctx, &atollv1.SetRemoteRuleRequest{Name: "all", Remote: "vault", All: true, Keep: "every=1m:10"}))
		time.Sleep(7 * time.Minute)
		list, err := first.control.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		noError(t, err)
		copies := map[string]int{}
		for _, c := range list.Copies {
			copies[c.Name]++
		}
		if copies["whole"] < 2 || len(copies) != 1 {
			t.Errorf("after seven periods the copies are %v, want several of the whole medium and no other", copies)
		}
	})
}
