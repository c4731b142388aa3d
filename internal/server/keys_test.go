package server

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestServerCatchesUpWithRotation(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testServerCatchesUpWithRotation)
}

func testServerCatchesUpWithRotation(t *testing.T) {
	file := writeKeys(t, filepath.Join(testDir(t), "key"), "old")
	s := start(t, testConfig(t, testDir(t), "--key-file", file), Options{})
	e, err := s.cat.Encryption(t.Context())
	noError(t, err)
	writeKeys(t, file, "new", "old")
	key := crypttest.Key("new").ID()
	// The announcement lets the rotation begin without this server, as its absence would.
	eventually(t, "the rotation begins", func() bool {
		return s.session().SetKeys(t.Context(), append(s.keys.IDs(), key)) == nil && s.cat.BeginRotation(t.Context(), e, key) == nil
	})
	noError(t, s.cat.EndSession(t.Context(), s.session().ID()))
	eventually(t, "the server has the new key", func() bool { return slices.Contains(s.keys.IDs(), key) })
}
