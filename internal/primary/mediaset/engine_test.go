package mediaset

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A medium whose engine was taken away, or could not be opened after a restore, is
// an error for gateways, which count on the engine's type.
func TestEngineHandleWithoutEngine(t *testing.T) {
	for _, i := range []*EngineSlot{{}, {engine: &broken{atoll.ErrCorrupt}}} {
		left := false
		s, err := newEngineHandle(i, catalog.Medium{Kind: catalog.KindDB}, "todo", func() { left = true })
		if s != nil || err == nil || !left {
			t.Errorf("handle %v, left %v: %v", s, left, err)
		}
	}
}
