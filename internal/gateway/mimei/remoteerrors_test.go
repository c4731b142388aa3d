package mimei

import (
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs"
)

func TestRefusalsOfVersionsCrossAConnection(t *testing.T) {
	for _, want := range []error{fs.ErrPerm, fs.ErrCrossDevice} {
		if got := failureOf(want).err(); got != want {
			t.Errorf("%v arrives as %v", want, got)
		}
	}
}
