package mimei

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/mimei"
)

// Who is alone with a medium, as an import is for hours, keeps nobody from other media.
func TestTurns(t *testing.T) {
	s := serviceOf(t, absent{})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for i := range 1000 {
		done, err := s.alone(ctx, fmt.Sprint(i))
		if err != nil {
			t.Fatalf("medium %d: %v", i, err)
		}
		defer done()
	}
	cancel()
	if _, err := s.alone(ctx, "7"); !errors.Is(convert(err), mimei.ErrUnavailable) {
		t.Errorf("two are alone with a medium: %v", err)
	}
}
