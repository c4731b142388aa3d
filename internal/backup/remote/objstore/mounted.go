package objstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
)

// errVanished keeps a share that is not mounted from looking like an empty store.
var errVanished = errors.New("it is gone or was replaced; is its file system mounted?")

// whileMounted runs op, and fails unless name's file system is there before and after it.
func (d *directory) whileMounted(name string, op func() error) error {
	if err := d.checkMounted(name); err != nil {
		return err
	}
	err := op()
	if gone := d.checkMounted(name); gone != nil {
		return gone
	}
	return err
}

// checkMounted checks that the root is the directory that it was when first seen, and that no link
// on the way to name leads nowhere.
func (d *directory) checkMounted(name string) error {
	first := d.identity.Load()
	info, err := os.Stat(d.root)
	replaced := first != nil && err == nil && !os.SameFile(*first, info)
	switch {
	case err == nil && first == nil:
		d.identity.CompareAndSwap(nil, &info)
	case replaced || first != nil && errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s: %w", d.root, errVanished)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if err := checkLink(d.path(dir)); err != nil {
			return err
		}
	}
	return nil
}

// checkLink fails for a symbolic link without a target.
func checkLink(file string) error {
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		if target, err := os.Readlink(file); err == nil {
			return fmt.Errorf("%s: %w", target, errVanished)
		}
	}
	return nil
}
