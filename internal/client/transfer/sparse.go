package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// ImportContents is Import for an image that knows its holes and can be read anywhere. It reads in
// parallel, and never reads a hole.
func ImportContents(ctx context.Context, d Disk, src Contents, o Options) (Result, error) {
	o.fill()
	if src.Size() > d.Size() {
		return Result{}, fmt.Errorf("import %d bytes into a volume of %d: %w", src.Size(), d.Size(), atoll.ErrTooLarge)
	}
	var data atomic.Int64
	g, groupCtx := errgroup.WithContext(ctx)
	g.SetLimit(o.Concurrency)
	copyPiece := func(off, n int64) bool {
		g.Go(func() error {
			b := host.Alloc(int(n))
			defer b.Release()
			if err := src.ReadAt(groupCtx, b.Bytes(), off); err != nil {
				return err
			}
			return put(groupCtx, d, b.Bytes(), off, &o, &data)
		})
		return groupCtx.Err() == nil
	}
	listErr := walkRaw(groupCtx, src, 0, func(off, n int64, hole bool) bool {
		if !hole {
			return copyPiece(off, n)
		}
		if !o.DestIsZero {
			g.Go(func() error { return d.Zero(groupCtx, off, n) })
		}
		o.Progress(n)
		return groupCtx.Err() == nil
	})
	if err := cmp.Or(g.Wait(), listErr, ctx.Err()); err != nil {
		return Result{}, err
	}
	if err := d.Flush(ctx); err != nil {
		return Result{}, fmt.Errorf("flush after import: %w", err)
	}
	return Result{Bytes: src.Size(), Data: data.Load()}, nil
}

// ListData calls fn for the ranges of s that are not holes, in ascending order, until it fails.
func ListData(ctx context.Context, s Contents, fn func(off, n int64) error) error {
	var stopped error
	err := ranges(ctx, s.Holes, 0, s.Size(), func(off, n int64, hole bool) bool {
		if !hole {
			stopped = fn(off, n)
		}
		return stopped == nil
	})
	return errors.Join(err, stopped)
}
