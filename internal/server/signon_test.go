package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestSignOnWaitsForFinalization(t *testing.T) {
	virtualtest.Run(t, func(t *testing.T) {
		cfg := testConfig(t, testDir(t))
		mustStop(t, start(t, cfg, Options{level: catalog.LevelSignOn - 1}))
		s := start(t, cfg, Options{})
		defer mustStop(t, s)
		_, err := clienttest.API(t, s).SignOn.SetIdentityProvider(t.Context(), &atollv1.SetIdentityProviderRequest{})
		if !errors.Is(err, atoll.ErrUnsupported) || !strings.Contains(err.Error(), "atoll cluster finalize") {
			t.Errorf("before the upgrade is finalized: %v", err)
		}
	})
}
