package files

import (
	"context"
	"errors"
	"os"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// unchanged reports whether a local file and the entry at a path of the tree are the same, so that
// a copy may skip them. Equal sizes and times do not prove it: reproducible builds and archives
// give every file the same time.
func (c *copier) unchanged(ctx context.Context, name string, st os.FileInfo, path string, e Entry) (bool, error) {
	if c.o.All || !st.Mode().IsRegular() || e.Type != TypeFile || st.Size() != e.Size || !sameTime(st.ModTime(), e.Time) {
		return false, nil
	}
	if c.o.Quick && !c.o.Verify {
		return true, nil
	}
	err := c.verifyLocal(ctx, path, name, e.Size)
	if errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, atoll.ErrDenied) || errors.Is(err, atoll.ErrNotExist) {
		return false, nil // a target can be replaced unread, and the copy reports what a source lacks
	}
	return err == nil, err
}

// skip calls unchanged, and counts the file if it is unchanged.
func (c *copier) skip(ctx context.Context, name string, st os.FileInfo, path string, e Entry) (bool, error) {
	same, err := c.unchanged(ctx, name, st, path, e)
	if same {
		c.same.Add(1)
	}
	return same, err
}
