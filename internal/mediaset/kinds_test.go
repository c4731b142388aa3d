package mediaset

import (
	"testing"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A medium whose tenant was taken away, or could not be opened after a restore, is
// an error for gateways, which count on the tenant's type.
func TestStayWithoutTenant(t *testing.T) {
	for _, i := range []*Inside{{}, {tenant: &broken{atoll.ErrCorrupt}}} {
		left := false
		s, err := newStay(i, catalog.Medium{Kind: catalog.KindDB}, "todo", func() { left = true })
		if s != nil || err == nil || !left {
			t.Errorf("stay %v, left %v: %v", s, left, err)
		}
	}
}
