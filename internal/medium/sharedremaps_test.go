package medium

import (
	"testing"

	"github.com/atollstore/atoll/internal/atoll"
)

func TestEqualRemapsAreShared(t *testing.T) {
	load := func(to atoll.Ordinal) *remap {
		return shareRemap(Ref{Ordinal: 9}, newRemap(1, 2, []move{{Blocks: 4, Ordinal: to}}))
	}
	first := load(3)
	if load(3) != first {
		t.Error("an equal remap is kept twice")
	}
	if load(4) == first {
		t.Error("different remaps are shared")
	}
}
