package fs

import (
	"context"

	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// Same reports whether a file system still has the files, quotas and trash setting of one of its versions. It compares the
// inodes, since every change of a file or a directory sets a time in one. What a mount has not sent yet does not count.
func Same(ctx context.Context, version, present *FS) (bool, error) {
	if err := present.Sync(ctx); err != nil {
		return false, err
	}
	for _, f := range []*FS{version, present} {
		if err := f.enter(); err != nil {
			return false, err
		}
		defer f.exit()
	}
	for _, letter := range []byte{keyInode, keyQuota, keyTrash} {
		same := true
		err := pebblefs.Diff(ctx, version.index.DB, present.index.DB, letter, func(_, _, _ []byte) bool {
			same = false
			return false
		})
		if err != nil || !same {
			return false, err
		}
	}
	return true, nil
}
