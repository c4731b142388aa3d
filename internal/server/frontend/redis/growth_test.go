package redis_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestGrowthDatabasesInTurn(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, func(t *testing.T) {
		s := servertest.NewForManyMedia(t, "--redis", "127.0.0.1:0")
		c, idle, watcher := clienttest.DialRedis(t, s), clienttest.DialRedis(t, s), clienttest.DialRedis(t, s)
		idle.Want("+OK", "SET key kept")
		watcher.Want("+OK", "SELECT 1")
		watcher.Want("+OK", "SET key watched")
		watcher.Want("+OK", "WATCH key")

		control := clienttest.API(t, s)
		servertest.UseInTurn(t, s, "databases", func(name string) {
			clienttest.Succeeds(t)(control.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "db"}))
			c.Want("+OK", "SELECT "+name)
			c.Want("+OK", "SET key "+name)
		}, func(name string) {
			c.Want("+OK", "SELECT "+name)
			c.Want(name, "GET key")
		})

		if clienttest.IsOpen(s, "db0") {
			t.Error("an idle client keeps its database open")
		}
		idle.Want("kept", "GET key")
		if virtualtest.Active() { // Otherwise the database may have been idle for so long that it has closed anyway.
			watcher.Want("+OK", "MULTI")
			watcher.Want("+QUEUED", "GET key")
			watcher.Want("*1", "EXEC")
		}
	})
}
