package files

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"os"
	"path"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/holes"
)

// DamagedSuffix ends the name of a downloaded file that has holes, so that it never replaces a whole one.
const DamagedSuffix = ".atoll-damaged"

// Loss is a file or directory that a copy with CopyOptions.Lost could not copy whole.
type Loss struct {
	Path  string `json:"path"` // Path names the source.
	Cause string `json:"cause"`
	// Holes are the parts of a file that were written as zeros. Without them, nothing was written.
	Holes []Hole `json:"holes,omitempty"`
	// Kept is the local file with those holes. It is empty for a stream.
	Kept string `json:"kept,omitempty"`
}

// Hole is a range of a file.
type Hole struct {
	Offset int64 `json:"offset"`
	Length int64 `json:"length"`
}

// called returns a path as users name it.
func (t *Tree) called(p string) string { return t.name + ":/" + Clean(p) }

// goOn reports the error of one file or directory as a loss. It returns the error if the copy does not go
// on past errors, or if the rest would fail too.
func (c *copier) goOn(ctx context.Context, t *Tree, name string, err error) error {
	if err == nil || c.o.Lost == nil || c.endsAll(ctx, t, err) {
		return err
	}
	c.o.Lost(Loss{Path: name, Cause: err.Error()})
	return nil
}

// endsAll reports whether an error is that of the target or of the whole tree.
func (c *copier) endsAll(ctx context.Context, t *Tree, err error) bool {
	if errors.Is(err, atoll.ErrNoSpace) || errors.Is(err, atoll.ErrReadOnly) {
		return true
	}
	return c.try(ctx, func() error { _, err := t.Stat(ctx, ""); return err }) != nil
}

// walk is a deep List. A copy that goes on past errors lists one directory at a time, so that a damaged one costs only itself.
func (c *copier) walk(ctx context.Context, top string) iter.Seq2[Entry, error] {
	if c.o.Lost == nil {
		return c.tree.List(ctx, top, true)
	}
	return func(yield func(Entry, error) bool) {
		for dirs := []string{""}; len(dirs) > 0; dirs = dirs[1:] {
			entries, err := c.children(ctx, c.tree, path.Join(top, dirs[0]))
			if err != nil {
				yield(Entry{}, err)
				return
			}
			for _, e := range entries {
				e.Path = path.Join(dirs[0], e.Path)
				if e.Type == TypeDir {
					dirs = append(dirs, e.Path)
				}
				if !yield(e, nil) {
					return
				}
			}
		}
	}
}

// children lists a directory as far as it can be read.
func (c *copier) children(ctx context.Context, t *Tree, dir string) (entries []Entry, err error) {
	for e, err := range t.List(ctx, dir, false) {
		if err != nil {
			return entries, c.goOn(ctx, t, t.called(dir), err)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// lostRanges collects the holes of one file.
type lostRanges struct {
	mu    sync.Mutex
	holes []Hole
	cause error
}

func (l *lostRanges) add(off, n int64, cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holes, l.cause = append(l.holes, Hole{off, n}), cause
}

// loss joins adjacent holes.
func (l *lostRanges) loss(name, kept string) Loss {
	out := Loss{Path: name, Cause: l.cause.Error(), Kept: kept}
	slices.SortFunc(l.holes, func(a, b Hole) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, h := range l.holes {
		last := len(out.Holes) - 1
		if last >= 0 && out.Holes[last].Offset+out.Holes[last].Length == h.Offset {
			out.Holes[last].Length += h.Length
		} else {
			out.Holes = append(out.Holes, h)
		}
	}
	return out
}

// readsAround reports whether the copy looks for readable blocks after an error.
func (c *copier) readsAround(err error) bool { return c.o.Lost != nil && holes.Unreadable(err) }

// readPiece reads a part of a file. A copy that goes on past errors gets zeros for unreadable blocks, and adds them to lost.
func (c *copier) readPiece(ctx context.Context, from string, buf []byte, off int64, etag string, lost *lostRanges) error {
	read := func(p []byte, off int64) error {
		err := c.try(ctx, func() error { return c.tree.ReadPiece(ctx, from, p, off, etag) })
		if c.o.Lost != nil && errors.Is(err, atoll.ErrUnavailable) {
			c.unavailable.Store(true)
		}
		return err
	}
	err := read(buf, off)
	if !c.readsAround(err) {
		return err
	}
	if _, gone := c.tree.Stat(ctx, from); gone != nil {
		return err
	}
	return holes.ReadAround(buf, off, read, lost.add)
}

// keepDamaged gives a download with holes its name, and reports it.
func (c *copier) keepDamaged(from, part, to string, lost *lostRanges) error {
	if err := os.Rename(part, to+DamagedSuffix); err != nil {
		return local(err)
	}
	c.o.Lost(lost.loss(c.tree.called(from), to+DamagedSuffix))
	return nil
}

// salvageWithin follows a copy inside the server that has failed with cause. It copies the entries of a
// directory one by one, and reports a file as lost.
func (c *copier) salvageWithin(ctx context.Context, src *Tree, from, to string, cause error) (done Copied, err error) {
	if c.endsAll(ctx, c.tree, cause) || errors.Is(cause, atoll.ErrInvalid) {
		return done, cause
	}
	top, err := src.Stat(ctx, from)
	if err != nil || top.Type != TypeDir {
		return done, c.goOn(ctx, src, src.called(from), cause)
	}
	if Clean(to) != "" {
		if err := c.prepareDir(ctx, to, top.permWithoutACL()); err != nil {
			return done, c.goOn(ctx, src, src.called(from), err)
		}
	}
	entries, err := c.children(ctx, src, from)
	for i := 0; err == nil && i < len(entries); i++ {
		var one Copied
		one, err = Within(ctx, src, path.Join(from, entries[i].Path), c.tree, path.Join(to, entries[i].Path), c.o)
		done.Files, done.Bytes = done.Files+one.Files, done.Bytes+one.Bytes
	}
	if err != nil || Clean(to) == "" {
		return done, err
	}
	return done, c.tree.SetAttrs(ctx, to, c.attrsFrom(top))
}
