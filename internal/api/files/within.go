package files

import (
	"cmp"
	"context"
	"path"

	"golang.org/x/sync/errgroup"
)

// Within copies a file or a directory to a path of the same tree or of another, inside the
// server.
func Within(ctx context.Context, src *Tree, from string, dst *Tree, to string, o CopyOptions) (Copied, error) {
	c := newCopier(dst, o)
	done, err := c.copyWithin(ctx, src, from, to)
	if err != nil && o.Lost != nil {
		return c.salvageWithin(ctx, src, from, to, err)
	}
	return done, err
}

func (c *copier) copyWithin(ctx context.Context, src *Tree, from, to string) (Copied, error) {
	u, err := src.Usage(ctx, from)
	if err != nil {
		return Copied{}, err
	}
	c.o.Begin(from, u.Size)
	if err := src.CopyTo(ctx, from, c.tree, to); err != nil {
		return Copied{}, err
	}
	c.o.Add(u.Size)
	if c.o.Verify {
		err = c.verifyWithin(ctx, src, from, to)
	}
	return Copied{Files: u.Files, Bytes: u.Size}, err
}

// verifyWithin has all files of a source and their copies read, and compares them.
func (c *copier) verifyWithin(ctx context.Context, src *Tree, from, to string) error {
	top, err := src.Stat(ctx, from)
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(c.o.Workers)
	compare := func(e Entry) {
		if e.Type != TypeFile {
			return
		}
		g.Go(func() error {
			var sums []uint32
			if err := c.try(ctx, func() (err error) { sums, err = src.Sums(ctx, path.Join(from, e.Path)); return err }); err != nil {
				return err
			}
			return c.verifySums(ctx, path.Join(to, e.Path), sums)
		})
	}
	if compare(top); top.Type == TypeDir {
		for e, err := range src.List(ctx, from, true) {
			if err != nil {
				return cmp.Or(g.Wait(), err)
			}
			compare(e)
		}
	}
	return g.Wait()
}
