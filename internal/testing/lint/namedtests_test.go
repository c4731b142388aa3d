package lint

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The tests that these pages cite as evidence exist, and every threat has one.
func TestNamedTests(t *testing.T) {
	named := regexp.MustCompile("`([a-z0-9/]+)\\.(Test\\w+)`")
	for _, page := range []string{"SECURITY.md", "CONTRIBUTING.md", "docs/internals/reliability.md"} {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range named.FindAllStringSubmatch(string(text), -1) {
			if !hasTest(t, m[1], m[2]) {
				t.Errorf("%s: there is no %s in %s", page, m[2], m[1])
			}
		}
		if page != "SECURITY.md" {
			continue
		}
		_, table, found := strings.Cut(string(text), "| threat | defence | tests |\n|---|---|---|\n")
		if !found {
			t.Fatalf("%s has no table of threats", page)
		}
		table, _, _ = strings.Cut(table, "\n\n")
		for row := range strings.Lines(table) {
			if !named.MatchString(row) {
				t.Errorf("%s: a threat without a test: %s", page, row)
			}
		}
	}
}
