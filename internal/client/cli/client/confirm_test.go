package client

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
)

func TestLossWithoutATerminal(t *testing.T) {
	var shown strings.Builder
	a := &App{In: strings.NewReader("y\n"), Err: &shown}
	loss := &api.Loss{Summary: "permanently delete 1 copy", Items: []string{"docs@1"}}
	err := a.ConfirmLoss(loss, false)
	if ExitCode(err) != ExitUsage || !strings.Contains(err.Error(), "docs@1") || !strings.Contains(api.Hint(err), "--yes") {
		t.Errorf("without --yes: %v; hint %q", err, api.Hint(err))
	}
	if err := a.ConfirmLoss(loss, true); err != nil || !strings.Contains(shown.String(), "docs@1") {
		t.Errorf("with --yes: %v; it shows %q", err, shown.String())
	}
}
