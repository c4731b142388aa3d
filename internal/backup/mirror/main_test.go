package mirror_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }
