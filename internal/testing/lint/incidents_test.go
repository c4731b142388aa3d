package lint

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every incident of others that docs/internals/reliability.md lists is held by a test that
// there is, or by a reason.
func TestIncidents(t *testing.T) {
	text, err := os.ReadFile("docs/internals/reliability.md")
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile("`([a-z0-9/]+)\\.(Test[A-Za-z0-9]+)`")
	next := 1
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "| C") {
			continue
		}
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		if len(cells) != 3 || strings.TrimSpace(cells[0]) != fmt.Sprint("C", next) || len(strings.TrimSpace(cells[2])) < 20 {
			t.Errorf("want case C%d, its story and what holds it: %s", next, line)
		}
		next++
		for _, m := range named.FindAllStringSubmatch(line, -1) {
			if !hasTest(t, m[1], m[2]) {
				t.Errorf("%s: there is no %s in %s", strings.TrimSpace(cells[0]), m[2], m[1])
			}
		}
	}
	if next != 47 {
		t.Errorf("%d cases, want 46", next-1)
	}
}

func hasTest(t *testing.T, dir, name string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), "\nfunc "+name+"(t *testing.T)") {
			return true
		}
	}
	return false
}
