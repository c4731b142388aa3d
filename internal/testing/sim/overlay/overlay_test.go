package overlay

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPatchMustFitOnce(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "a.go"), []byte("one two two"), 0o600); err != nil {
		t.Fatal(err)
	}
	for old, fits := range map[string]bool{"one": true, "two": false, "three": false} {
		if _, err := Write(t.TempDir(), dir, []Patch{{"a.go", old, ""}}); (err == nil) != fits {
			t.Errorf("patch of %q: %v", old, err)
		}
	}
}
