//go:build linux

package host

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// MkdirDurably makes a private directory and its parents if they are missing, and syncs the names that lead to it.
// It syncs those of an existing directory too, because the process that made it may have been killed before its sync.
func MkdirDurably(path string) error { return mkdirDurably(path, SyncPath) }

func mkdirDurably(path string, sync func(dir string) error) error {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	dir, err := filepath.Abs(path)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return err
	}
	for parent := filepath.Dir(dir); parent != dir && sameDevice(parent, dir); dir, parent = parent, filepath.Dir(parent) {
		// A parent that is full, or that belongs to somebody else, must not keep a server from starting.
		if err := sync(parent); err != nil && !CannotSync(err) && !errors.Is(err, syscall.ENOSPC) {
			return err
		}
	}
	return nil
}

// sameDevice reports whether two paths are on one file system.
func sameDevice(a, b string) bool {
	var x, y syscall.Stat_t
	return syscall.Stat(a, &x) == nil && syscall.Stat(b, &y) == nil && x.Dev == y.Dev
}
