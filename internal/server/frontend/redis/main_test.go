package redis_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

const patience = clienttest.Timeout

// The tests call the shared helpers by these short names.
var (
	eventually = clienttest.Eventually
	moveTo     = clienttest.Move
	mustStop   = clienttest.Stop
	start      = servertest.Start
	testConfig = servertest.Config
	testDir    = clienttest.Dir
)
