package fs

import (
	"context"
	"errors"
	"sync"

	"github.com/atollstore/atoll/internal/medium/volume"
)

// isUpload reports whether a locked inode was made without a name and has none yet, as that of an upload.
func (in *inode) isUpload() bool { return in.temp && in.orphan }

// sendAll is send, but offers the pieces of large uploads to the volume all at once, so that they can go straight to
// shards. uploads is the size of the files that they belong to.
func (f *FS) sendAll(ctx context.Context, pieces []piece, uploads int64) error {
	if uploads < volume.DirectLeast || !f.vol.TakesDirect() {
		return f.send(ctx, pieces)
	}
	var others []piece
	var wg sync.WaitGroup
	errs, direct := make([]error, len(pieces)), volume.Direct(ctx)
	for i, p := range pieces {
		if p.upload && p.n*pageSize >= volume.DirectPiece {
			wg.Go(func() { errs[i] = f.send(direct, pieces[i:i+1]) })
		} else {
			others = append(others, p)
		}
	}
	err := f.send(ctx, others)
	wg.Wait()
	return errors.Join(append(errs, err)...)
}
