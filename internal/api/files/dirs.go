package files

import (
	"context"
	"errors"
	"os"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A directory gets its mode after its contents, because the mode may forbid to add them. Until then,
// and permanently if the copy fails, it must not show them to anybody whom that mode keeps out.

// privateDir is the mode of a directory that a copy has created and not finished.
const privateDir = 0o700

// modeWhileCopying returns the mode of an existing directory while it is filled.
func modeWhileCopying(now, final uint32) uint32 { return now &^ (0o77 &^ final) }

// prepareDir creates or narrows a directory of the tree that will get the final mode.
func (c *copier) prepareDir(ctx context.Context, p string, final uint32) error {
	return c.try(ctx, func() error {
		mode := uint32(privateDir)
		e, err := c.tree.Follow(ctx, p)
		if err == nil && e.Type == TypeDir {
			if mode = modeWhileCopying(e.Perm(), final); mode == e.Perm() {
				return nil
			}
		} else if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
		return c.tree.Mkdir(ctx, p, Attrs{Mode: &mode}, true)
	})
}

// prepareLocalDir is prepareDir on this machine. stat decides whether a link that is there is followed.
func prepareLocalDir(name string, final uint32, stat func(string) (os.FileInfo, error)) error {
	err := os.Mkdir(name, privateDir)
	if err == nil {
		return nil
	}
	st, serr := stat(name)
	if serr != nil || !st.IsDir() {
		return local(err)
	}
	if now := PosixMode(st.Mode()); modeWhileCopying(now, final) != now {
		return local(os.Chmod(name, GoMode(modeWhileCopying(now, final))))
	}
	return nil
}
