package remote

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ChangeSink is a Sink that holds another copy at first.
type ChangeSink interface {
	Sink
	// Zero makes whole pages a hole.
	Zero(ctx context.Context, off, n int64) error
}

// RestoreChanges turns dst into the copy id, and reads only the pages that differ. dst holds base,
// a copy of the same family, and has the new size already. ErrCorrupt and ErrNotExist may be about
// either copy, so no damage is noted in the store.
func (r *Remote) RestoreChanges(ctx context.Context, base, id string, dst ChangeSink, o RestoreOptions) (RestoreResult, error) {
	from, err := r.loadCopy(ctx, base)
	if err != nil {
		return RestoreResult{}, err
	}
	to, err := r.loadCopy(ctx, id)
	if err != nil {
		return RestoreResult{}, err
	}
	if from.id.medium != to.id.medium {
		return RestoreResult{}, fmt.Errorf("copies %s and %s are of unrelated media: %w", base, id, atoll.ErrInvalid)
	}
	job := &restorer{Remote: r, from: to, base: from.record, dst: dst, progress: &meter{report: o.Progress}, reached: o.Reached}
	err = job.changes(ctx).each(func(e extent) error {
		off := int64(e.page) * PageSize
		if !e.hole() || off >= to.record.Size {
			return nil
		}
		return dst.Zero(ctx, off, min(e.bytes(), to.record.Size-off))
	})
	if err == nil {
		err = job.run(ctx, r.parsePosition(o.Resume))
	}
	if err != nil {
		return RestoreResult{}, fmt.Errorf("restore copy %s: %w", id, err)
	}
	return job.result, nil
}

func (r *restorer) changes(ctx context.Context) cursor {
	m := r.from.id.medium
	return difference(r.readData(ctx, m, r.base.Runs), r.readData(ctx, m, r.from.record.Runs))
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
