package e2e_test

import (
	"testing"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// An export at a follower, and the Go client's Open, succeed although a sync removes the version that they have
// just looked up.
func TestExportDuringMirrorSync(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, west := startServer(t, "--replicas", "1"), startServer(t, "--replicas", "1")
	east.create("disk", "1M")
	west.addRemote(east)
	west.atoll("mirror", "create", "shop", "east", "disk", "--interval", "1h")
	west.atoll("mirror", "sync", "shop")
	c, err := atoll.Dial(t.Context(), atoll.Options{Server: west.socket()})
	must(t, err)
	defer c.Close()
	for round := range 25 {
		east.writeVolume("disk", 0, []byte{byte(round)})
		synced := make(chan result, 1)
		go func() { synced <- west.try("mirror", "sync", "shop") }()
		exported := make(chan result, 1)
		go func() { exported <- west.try("volume", "export", "disk", "-") }()
		for len(synced) == 0 && !t.Failed() {
			v, err := c.Open(t.Context(), "disk")
			if err == nil {
				err = v.Close()
			}
			if err != nil {
				t.Errorf("round %d: %v", round, err)
			}
		}
		if sync, export := <-synced, <-exported; export.code != 0 || sync.code != 0 {
			t.Fatalf("round %d: %s%s", round, export.err, sync.err)
		}
	}
}
