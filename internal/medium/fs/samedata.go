package fs

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
)

// comparePages is how many pages SameData reads at once.
const comparePages = 64

// SameData reports whether the first size bytes of file a in the first state equal those of file b in the second.
// It reads only the pages that are stored in different blocks. One goroutine at a time may call it.
func (c *Comparison) SameData(ctx context.Context, a, b uint64, size int64) (bool, error) {
	files := [2]*FS{c.a, c.b}
	var inodes [2]*inode
	for i, ino := range []uint64{a, b} {
		f := files[i]
		err := f.enter()
		if err != nil {
			return false, err
		}
		defer f.exit()
		if inodes[i], err = f.get(ino); err != nil {
			return false, err
		}
		defer f.put(inodes[i])
	}
	for page, end := int64(0), (size+pageSize-1)/pageSize; page < end; {
		if c.a.closed.Load() || c.b.closed.Load() { // Close waits for this call.
			return false, atoll.ErrClosed
		}
		n, suspect, err := c.nextRun(ctx, inodes, page, end-page)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return false, err
		}
		if suspect {
			if same, err := c.sameBytes(ctx, inodes, page, n); err != nil || !same {
				return false, err
			}
		}
		progress.From(ctx).Add(progress.Bytes, n*pageSize)
		page += n
	}
	return true, nil
}

// nextRun returns a number of pages from page on, at most limit, that are either all known to be equal or all suspect.
func (c *Comparison) nextRun(ctx context.Context, inodes [2]*inode, page, limit int64) (n int64, suspect bool, err error) {
	atA, n, err := c.a.placeOf(inodes[0], page, limit)
	if err != nil {
		return 0, false, err
	}
	atB, n, err := c.b.placeOf(inodes[1], page, n)
	if err != nil || atA == inHole && atB == inHole {
		return n, false, err
	}
	n = min(n, comparePages)
	if atA < 0 || atB < 0 {
		return n, true, nil
	}
	var flags [comparePages]bool
	same := flags[:n]
	if err := c.a.vol.SameBlocks(ctx, atA, c.b.vol, atB, same); err != nil {
		return 0, false, readError(err)
	}
	if i := slices.Index(same, !same[0]); i > 0 {
		n = int64(i)
	}
	return n, !same[0], nil
}

// These places stand for pages that are not in the volume.
const (
	inHole   = -1
	inMemory = -2
)

// placeOf is where for an inode that is not locked, and that may have pages in memory or inline.
func (f *FS) placeOf(in *inode, page, limit int64) (at, pages int64, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if i := in.seg(page); i < len(in.segs) {
		s := in.segs[i]
		if s.page <= page {
			return inMemory, min(limit, s.end()-page), nil
		}
		limit = min(limit, s.page-page)
	}
	if in.inline != nil && page == 0 {
		return inMemory, 1, nil
	}
	at, pages, err = f.where(in, page, limit)
	mem, pages := in.piggybacked.find(at, pages)
	if mem != nil {
		at = inMemory
	}
	return at, pages, err
}

// sameBytes reads some pages of both files and compares them.
func (c *Comparison) sameBytes(ctx context.Context, inodes [2]*inode, page, pages int64) (bool, error) {
	var got [2][]byte
	for i, f := range []*FS{c.a, c.b} {
		c.buffers[i] = slices.Grow(c.buffers[i][:0], int(pages*pageSize))[:pages*pageSize]
		n, err := f.readAt(ctx, inodes[i], c.buffers[i], page*pageSize, true)
		if err != nil {
			return false, err
		}
		got[i] = c.buffers[i][:n]
	}
	return bytes.Equal(got[0], got[1]), nil
}
