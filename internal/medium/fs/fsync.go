package fs

import (
	"context"

	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// An fsync makes two things durable: the file's dirty pages, and the extents in the index that point to them. The
// extents must not become durable first, or a crash would leave the file with another file's old bytes (F2). The plain
// way therefore waits twice: for the pages, and then for the index's write-ahead log (WAL).
//
// The WAL is in the same volume as the pages. So a few pages can piggyback on it: they go into the same atomic write as
// the WAL's next part, and the fsync waits once. Such pages pass through four states:
//
//	state      the pages are in           reads use          a crash leaves
//	dirty      inode.segs                 inode.segs         the old file
//	queued     also the WAL's queue       inode.segs         the old extents and size
//	committed  the WAL's queue            inode.piggybacked  the old extents and size, or the new file
//	durable    the volume                 the volume         the new file
//
// Any write of the WAL takes the queued pages along, also that of another file's fsync. So from "queued" on the volume
// may or may not have them, and an overwritten page may be old or new after a crash, as during any fsync.
//
// For example, a file has its pages 0-7 at 100-107 in the volume. A program overwrites page 2, appends page 8, and
// calls fsync:
//
//  1. fsync takes the inode's flush lock, and writeOrSync finds the places: 102 again, and say 200 for the new page.
//  2. queuePages hands both pages to the WAL. Nothing is written yet.
//  3. commitAndSync commits the extent of page 8 and the new size. The index now points to page 200, which the volume
//     lacks, so a read of page 8 or 2 finds it in inode.piggybacked.
//  4. commitAndSync syncs the index. One write to the volume has 102, 200 and the WAL's record.
//  5. inode.piggybacked is cleared, and the flush lock released.
//
// From step 2 to step 5, nothing else may change those places in the volume, since the queued copy could arrive after
// that change (F18). The flush lock, inode.flushing, keeps out other flushes and truncations of the file. Deleting the
// file does not take that lock, but freed pages are discarded only after all I/O that has entered FS.epochs.
//
// A commit cannot be taken back, so if the queued pages cannot be written, the file system fails and is reopened (F7).
// A plain write that fails only leaves its pages dirty. So pages take the plain way at any sign that a write may fail.

// piggybackedPages are the pages of one fsync that were queued with the WAL, with their places in the volume.
type piggybackedPages []volume.Run

// find looks up the volume's pages from at on, where at is negative for a hole. It returns their memory if they are
// among p, and else nil. The answer holds for the returned number of pages, at most n. The memory is valid while the
// inode stays locked.
func (p piggybackedPages) find(at, n int64) (mem []byte, pages int64) {
	if at < 0 {
		return nil, n
	}
	for _, r := range p {
		skip := at*pageSize - r.Off
		if skip < 0 { // The run begins after at, so the answer ends there at the latest.
			n = min(n, -skip/pageSize)
		} else if left := int64(len(r.Data)) - skip; left > 0 {
			n = min(n, left/pageSize)
			return r.Data[skip:][:n*pageSize], n
		}
	}
	return nil, n
}

// fsync makes an inode durable, and all earlier changes of names.
func (f *FS) fsync(ctx context.Context, in *inode) error {
	in.mu.Lock()
	// If another goroutine holds the flush lock, its change may be unfinished, so fsync waits for the lock.
	clean := len(in.segs) == 0 && in.size == in.rec.size && !in.attrs && len(in.flushing) == 0
	in.synced = true
	in.mu.Unlock()
	if !clean {
		if err := in.token(ctx); err != nil { // This takes the flush lock.
			return err
		}
		synced, err := f.writeOrSync(ctx, []*inode{in}, true)
		<-in.flushing
		if synced || err != nil {
			return err
		}
	}
	return f.index.sync()
}

// queuePages hands pieces to the WAL, and the caller must then call commitAndSync. If it returns nil, it has queued
// nothing, and the caller writes the pieces the plain way.
func (f *FS) queuePages(pieces []piece) piggybackedPages {
	pages := int64(0)
	for i := range pieces {
		pages += pieces[i].n
	}
	// dirty.refused is set while the last write has found no space.
	if pages == 0 || pages*pageSize > pebblefs.MaxPiggyback || f.dirty.refused.Load() != 0 {
		return nil
	}
	if runs := runsOf(pieces); f.index.Piggyback(runs) {
		return runs
	}
	return nil
}

// commitAndSync commits the extents of queued pieces, with the size that the file had when they were taken, and waits
// until both are durable. The caller holds the inode's flush lock, and has entered FS.epochs.
func (f *FS) commitAndSync(in *inode, taken flight, pieces []piece, queued piggybackedPages) error {
	// The commit stops counting the buffers as dirty memory, but they are needed until the sync has ended.
	memory := bufferBytes(pieces)
	f.dirty.bytes.Add(memory)
	defer f.dirty.bytes.Add(-memory)

	in.setPiggybacked(queued)
	defer in.setPiggybacked(nil) // After an error the volume may lack the pages, but then every read fails.

	if err := f.land(in, taken, pieces, true); err != nil { // This is the commit.
		return err
	}
	return f.index.sync()
}

// bufferBytes returns the memory that pieces hold. Those that share a buffer are adjacent.
func bufferBytes(pieces []piece) (bytes int64) {
	for i, p := range pieces {
		if i == 0 || p.buf != pieces[i-1].buf {
			bytes += int64(p.buf.Cap())
		}
	}
	return bytes
}

func (in *inode) setPiggybacked(pages piggybackedPages) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.piggybacked = pages
}
