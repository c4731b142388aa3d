package cli

import (
	"os"
	"testing"
)

func TestMayBeMounted(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Symlink("/proc", "link"); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{"/proc/": true, "link": true, "missing": true, ".": false} {
		if mayBeMounted(dir) != want {
			t.Errorf("%s: want %v", dir, want)
		}
	}
}
