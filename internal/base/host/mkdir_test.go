//go:build linux

package host

import (
	"errors"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestMkdirDurably(t *testing.T) {
	top, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	// The second call finds the directories, as a process does after a kill.
	for range 2 {
		var synced []string
		err := mkdirDurably(top+"/a/b", func(dir string) error {
			synced = append(synced, dir)
			return SyncPath(dir)
		})
		if err != nil || len(synced) < 2 || !slices.Equal(synced[:2], []string{top + "/a", top}) {
			t.Errorf("synced %q: %v", synced, err)
		}
	}
	for cause, want := range map[error]error{syscall.EACCES: nil, syscall.EINVAL: nil, syscall.ENOSPC: nil, syscall.EIO: syscall.EIO} {
		if err := mkdirDurably(top+"/a/b", func(string) error { return cause }); !errors.Is(err, want) {
			t.Errorf("a sync fails with %v: got %v, want %v", cause, err, want)
		}
	}
}
