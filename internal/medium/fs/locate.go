package fs

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/medium/volume"
)

// LocatedRun is a run of a file's pages that lie together in the volume, from the byte At on.
type LocatedRun struct {
	At int64
	volume.Located
}

// Locate is a Peek of whole pages that leaves fetching the data to another server. The runs cover the pages in
// order. It returns nil if the caller must use Peek, which also reports any error: for holes, for data that are
// still in memory, and for more than most runs.
func (c *Client) Locate(ctx context.Context, ino uint64, page, pages int64, most int, locate volume.Locator) []LocatedRun {
	f := c.f
	defer f.did(opRead, time.Now())
	if f.enter() != nil {
		return nil
	}
	defer f.exit()
	in, err := f.get(ino)
	if err != nil {
		return nil
	}
	defer f.put(in)
	defer f.epochs.exit(f.epochs.enter()) // The pages are not given to another file meanwhile (F3).
	var found []LocatedRun
	for _, r := range f.storedRuns(in, page, pages, most) {
		l, ok := f.vol.Locate(ctx, r.at*pageSize, r.n*pageSize, locate)
		if !ok {
			return nil
		}
		found = append(found, LocatedRun{r.at * pageSize, l})
	}
	if c.commitRead(ctx, in) != nil {
		return nil
	}
	return found
}

// storedRuns returns where some pages of a file lie in the volume, or nil unless that has them all in at most so many runs.
func (f *FS) storedRuns(in *inode, page, pages int64, most int) (runs []run) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.isReg() || in.inline != nil || len(in.segs) > 0 || page < 0 || f.index.confirm(nil) != nil {
		return nil
	}
	for end := page + pages; page < end; {
		at, n, err := f.where(in, page, end-page)
		if err != nil || at < 0 || len(runs) == most {
			return nil
		}
		runs, page = append(runs, run{at, n}), page+n
	}
	return runs
}
