package nbd_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// The tests call the shared helpers by these short names.
var (
	client     = clienttest.API
	create     = clienttest.CreateVolume
	dialNBD    = clienttest.DialNBD
	eventually = clienttest.Eventually
	loseCache  = clienttest.LoseCache
	mustStop   = clienttest.Stop
	showing    = clienttest.UserTLS
	want       = clienttest.WantError
)
