package medium

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestResignAbandonsOnlyEmptySegments(t *testing.T) {
	h := catalog.Head{Process: atoll.UUID{1}, Next: 1}
	for _, lane := range []catalog.Lane{catalog.Hot, catalog.Hot, catalog.Bulk} {
		h, _, _ = headRegister(h, lane, 1, 64, 512)
	}
	got, err := headResigned(h, map[catalog.Lane]atoll.Ordinal{catalog.Hot: 1})
	if err != nil || !got.Process.IsZero() || !slices.Equal(got.Unsealed, []catalog.Unsealed{h.Unsealed[0], h.Unsealed[2]}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
