package route_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

const patience = clienttest.Timeout

// The tests call the shared helpers by these short names.
var (
	at          = clienttest.ByteAt
	backup      = clienttest.CreateVersion
	client      = clienttest.API
	create      = clienttest.CreateVolume
	dialNBD     = clienttest.DialNBD
	dialRedis   = clienttest.DialRedis
	differences = clienttest.Diff
	errorOf     = clienttest.ErrorOf
	eventually  = clienttest.Eventually
	isOpen      = clienttest.IsOpen
	moveTo      = clienttest.Move
	mustStop    = clienttest.Stop
	open        = clienttest.OpenVolume
	put         = clienttest.Put
	start       = servertest.Start
	succeeds    = clienttest.Succeeds
	testConfig  = servertest.Config
	testDir     = clienttest.Dir
	want        = clienttest.WantError
)
