package files_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

const patience = clienttest.Timeout

// The tests call the shared helpers by these short names.
var (
	client     = clienttest.API
	eventually = clienttest.Eventually
	mountFiles = clienttest.Mount
	mountPoint = clienttest.MountPoint
	mustStop   = clienttest.Stop
	noError    = clienttest.NoError
	start      = servertest.Start
	succeeds   = clienttest.Succeeds
	testConfig = servertest.Config
	testDir    = clienttest.Dir
)
