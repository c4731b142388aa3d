package fs

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Locate is a Read that leaves fetching the data to another server. It refuses if the caller must use Read, which
// also reports any error: for holes, for data that are scattered or still in memory, and beyond the file's end.
func (c *Client) Locate(ctx context.Context, ino uint64, r locate.Request, locator volume.Locator) locate.Piece {
	f := c.f
	defer f.did(opRead, time.Now())
	if c.awaitWrites(ino) != nil || f.enter() != nil {
		return locate.Piece{}
	}
	defer f.exit()
	in, err := f.get(ino)
	if err != nil {
		return locate.Piece{}
	}
	defer f.put(in)
	p := f.locateAt(ctx, in, r, r.Flags&locate.KeepAtime != 0 || !c.atime.Load(), locator)
	if p.Runs == nil || c.commitRead(ctx, in) != nil {
		return locate.Piece{}
	}
	return p
}

// locateAt is to Locate what readAt is to Read.
func (f *FS) locateAt(ctx context.Context, in *inode, r locate.Request, keepAtime bool, locator volume.Locator) locate.Piece {
	defer f.epochs.exit(f.epochs.enter()) // The pages are not given to another file meanwhile (F3).
	in.mu.Lock()
	size := min(int64(r.Size), in.size-r.Off)
	runs := f.storedRuns(in, r.Off, size)
	if runs != nil && !keepAtime {
		f.accessed(in)
	}
	in.mu.Unlock()
	p := locate.Piece{Skip: int(r.Off % pageSize), Size: int(size)}
	for _, run := range runs {
		found, ok := f.vol.Locate(ctx, run.at*pageSize, run.n*pageSize, locator)
		if !ok {
			return locate.Piece{}
		}
		p.Runs = append(p.Runs, volume.LocatedRun{At: run.at * pageSize, Located: found})
	}
	return p
}

// storedRuns returns where the pages of some bytes lie in the volume, or nil unless that has them all in few runs.
// in is locked.
func (f *FS) storedRuns(in *inode, off, size int64) (runs []run) {
	if !in.isReg() || in.inline != nil || off < 0 || size <= 0 || f.index.confirm(nil) != nil {
		return nil
	}
	page, end := off/pageSize, (off+size-1)/pageSize+1
	dirty := in.seg(page)
	if dirty < len(in.segs) && in.segs[dirty].page < end {
		return nil
	}
	for page < end {
		at, n, err := f.where(in, page, end-page)
		if err != nil || at < 0 || len(runs) == locate.MaxRuns {
			return nil
		}
		if mem, stored := in.piggybacked.find(at, n); mem != nil || stored < n {
			return nil
		}
		runs, page = append(runs, run{at, n}), page+n
	}
	return runs
}
