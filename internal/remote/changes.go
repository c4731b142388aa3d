package remote

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/atoll"
)

// ChangeSink is a Sink that holds another copy at first.
type ChangeSink interface {
	Sink
	// Zero makes whole pages a hole.
	Zero(ctx context.Context, off, n int64) error
}

// RestoreChanges turns dst into the copy id, and reads only the pages that differ. dst holds base,
// a copy of the same medium, and has the new size already. ErrCorrupt and ErrNotExist may be about
// either copy, so no damage is noted in the store.
func (r *Remote) RestoreChanges(ctx context.Context, base, id string, dst ChangeSink, progress func(Progress)) error {
	from, err := r.loadCopy(ctx, base)
	if err != nil {
		return err
	}
	to, err := r.loadCopy(ctx, id)
	if err != nil {
		return err
	}
	if from.id.medium != to.id.medium {
		return fmt.Errorf("copies %s and %s are of different media: %w", base, id, atoll.ErrInvalid)
	}
	job, needed := &restorer{Remote: r, from: to, dst: dst, progress: &meter{report: progress}}, usage{}
	changes := difference(r.readData(ctx, from.id.medium, from.record.Runs), r.readData(ctx, to.id.medium, to.record.Runs))
	err = changes.each(func(e extent) error {
		if off := int64(e.page) * PageSize; e.hole() {
			if off >= to.record.Size {
				return nil
			}
			return dst.Zero(ctx, off, min(e.bytes(), to.record.Size-off))
		}
		job.progress.add(Progress{Total: e.bytes()})
		if needed.add(e); len(needed) < r.batchPacks {
			return nil
		}
		defer clear(needed)
		return job.restorePacks(ctx, needed.sorted())
	})
	if err == nil {
		err = job.restorePacks(ctx, needed.sorted())
	}
	if err != nil {
		return fmt.Errorf("restore copy %s: %w", id, err)
	}
	return nil
}

// difference returns the pages of newer that older does not have in the same slots, and holes for
// the pages that only older has. Neither may return holes.
func difference(older, newer cursor) cursor {
	var a, b extent
	return func() (_ extent, err error) {
		for {
			if a.count == 0 {
				a, err = older()
			}
			if b.count == 0 && err == nil {
				b, err = newer()
			}
			switch {
			case err != nil:
				return extent{}, err
			case a.count == 0:
				return b.cut(b.count), nil
			case b.count == 0:
				return holeAt(a.cut(a.count)), nil
			case a.page < b.page:
				return holeAt(a.cut(b.page - a.page)), nil
			case b.page < a.page:
				return b.cut(a.page - b.page), nil
			}
			n := min(a.count, b.count)
			if was, is := a.cut(n), b.cut(n); was != is {
				return is, nil
			}
		}
	}
}

func holeAt(e extent) extent { return extent{page: e.page, count: e.count} }
