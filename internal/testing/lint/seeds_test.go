package lint

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// ownSeed matches a seed that comes from chance, the clock, a flag or a variable.
var ownSeed = regexp.MustCompile(`([sS]eed(, \w+)*( :?=|:) |New(PCG|Source|ChaCha8)\().*(rand\.(Uint|Int|N\()|\.Unix(Nano|Micro|Milli)?\(\))` +
	`|flag\.\w+\("seed"|[eE]nv\("\w*SEED"\)`)

// ATOLL_SEED sets every seed of the tests.
func TestSeedsCanBeSet(t *testing.T) {
	for _, path := range sources(t) {
		isTest := strings.HasSuffix(path, "_test.go") || strings.Contains(path, "test/") || strings.HasPrefix(path, "e2e/")
		if !isTest || strings.HasPrefix(path, "internal/testing/tiertest/") {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		for _, found := range ownSeed.FindAll(text, -1) {
			t.Errorf("%s: %q: use tiertest.Seed", path, found)
		}
	}
}
