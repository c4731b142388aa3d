package e2e_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/tiertest"
)

// An export at a follower succeeds although a sync removes the version that it has just looked up.
func TestExportDuringMirrorSync(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, west := startServer(t, "--replicas", "1"), startServer(t, "--replicas", "1")
	east.create("disk", "1M")
	west.addRemote(east)
	west.atoll("mirror", "create", "shop", "east", "disk", "--interval", "1h")
	west.atoll("mirror", "sync", "shop")
	for round := range 25 {
		east.writeVolume("disk", 0, []byte{byte(round)})
		synced := make(chan result)
		go func() { synced <- west.try("mirror", "sync", "shop") }()
		export := west.try("volume", "export", "disk", "-")
		if sync := <-synced; export.code != 0 || sync.code != 0 {
			t.Fatalf("round %d: %s%s", round, export.err, sync.err)
		}
	}
}
