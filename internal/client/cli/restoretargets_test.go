package cli

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestHintsForCopyNames(t *testing.T) {
	tiertest.Standard(t)
	serveFake(t, &fakeServer{})
	for command, want := range map[string]string{
		"ls photos@1@vault":            "add :/",
		"restore 0a1b/2c3d@3@vault:/x": "atoll cp -r 0a1b/2c3d@3@vault:/x",
	} {
		if code, _, text := run(t, strings.Fields(command)...); code == 0 || !strings.Contains(text, want) {
			t.Errorf("%s: exit code %d, %q", command, code, text)
		}
	}
}
