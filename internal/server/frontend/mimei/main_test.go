package mimei_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// The tests call the shared helpers by these short names.
var (
	is         = clienttest.WantResult
	loginMiMei = clienttest.LoginMiMei
	mustStop   = clienttest.Stop
)
