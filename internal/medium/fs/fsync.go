package fs

import (
	"context"

	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// An fsync of a few pages waits for one write to the volume. The pages piggyback on the index's log, so their extents
// can be committed before they are durable (F2). Until they are, the inode keeps them readable (F18).

// fsync makes an inode durable, and all that was done to names before.
func (f *FS) fsync(ctx context.Context, in *inode) error {
	in.mu.Lock()
	clean := len(in.segs) == 0 && in.size == in.rec.size && !in.attrs && len(in.flushing) == 0
	in.synced = true
	in.mu.Unlock()
	if !clean {
		if err := in.token(ctx); err != nil {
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

// piggyback hands pieces to the index's log. It returns their runs, or nil if the caller must write them.
func (f *FS) piggyback(pieces []piece) []volume.Run {
	pages := int64(0)
	for i := range pieces {
		pages += pieces[i].n
	}
	if pages == 0 || pages*pageSize > pebblefs.MaxPiggyback || f.dirty.refused.Load() != 0 {
		return nil
	}
	if runs := runsOf(pieces); f.index.Piggyback(runs) {
		return runs
	}
	return nil
}

// landAndSync commits the extents of piggybacked pieces, and waits until both are durable. The caller holds the token,
// so that nobody writes the pages meanwhile, and an epoch, so that nobody discards them if the file is deleted (F3).
func (f *FS) landAndSync(in *inode, fl flight, pieces []piece, runs []volume.Run) error {
	memory := int64(0) // The buffers outlive their segs, and count as dirty until the end.
	for i, p := range pieces {
		if i == 0 || p.buf != pieces[i-1].buf {
			memory += int64(p.buf.Cap())
		}
	}
	f.dirty.bytes.Add(memory)
	defer f.dirty.bytes.Add(-memory)
	in.setPiggybacked(runs)
	defer in.setPiggybacked(nil) // After an error the index has stopped, and no read is answered (F7).
	if err := f.land(in, fl, pieces, true); err != nil {
		return err
	}
	return f.index.sync()
}

func (in *inode) setPiggybacked(runs []volume.Run) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.piggybacked = runs
}

// inFlight returns the memory of the volume's pages from at on if they are piggybacked, and else nil. The answer holds
// for the returned number of pages, at most n. The memory is valid while in stays locked.
func (in *inode) inFlight(at, n int64) (mem []byte, pages int64) {
	if at < 0 {
		return nil, n
	}
	for _, r := range in.piggybacked {
		skip := at*pageSize - r.Off
		if skip < 0 {
			n = min(n, -skip/pageSize)
		} else if left := int64(len(r.Data)) - skip; left > 0 {
			n = min(n, left/pageSize)
			return r.Data[skip:][:n*pageSize], n
		}
	}
	return nil, n
}
