package remote

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// Reader reads any part of a copy, and fetches only the index blocks and frames that it needs. Its
// methods may be called concurrently. They fail with ErrCorrupt if the copy is damaged there, and
// with ErrIO if the store cannot be read or the copy was removed.
type Reader struct {
	remote    *Remote
	from      storedCopy
	cache     *readCache
	blockEnds sync.Map // blockEnds maps a blockKey to the page at which that block ends.
}

// NewReader opens a copy. Its cache is a part of memory, which may be nil. The caller closes it.
func (r *Remote) NewReader(ctx context.Context, id string, memory *budget.Share) (*Reader, error) {
	c, err := r.loadCopy(ctx, id)
	if err != nil {
		return nil, err
	}
	return &Reader{remote: r, from: c, cache: newReadCache(memory)}, nil
}

// Close returns the reader's memory to its share.
func (r *Reader) Close() { r.cache.memory.Leave() }

// ReadAt fills p, which is whole pages.
func (r *Reader) ReadAt(ctx context.Context, p []byte, off int64) error {
	n := int64(len(p))
	if err := r.checkRange(off, n, PageSize); err != nil {
		return err
	}
	var parts []extent
	err := r.dataIn(ctx, uint64(off/PageSize), uint64((off+n)/PageSize)).each(func(e extent) error {
		for e.count > 0 {
			parts = append(parts, e.cut(framePages-e.slot%framePages))
		}
		return nil
	})
	if err == nil {
		clear(p)
		err = forEach(ctx, maxLoads, parts, func(ctx context.Context, e extent) error {
			return r.readExtent(ctx, e, p[int64(e.page)*PageSize-off:][:e.bytes()])
		})
	}
	return r.explain(ctx, err)
}

// Extents reports the alternating ranges of data and holes in [off, off+n), until fn returns false.
func (r *Reader) Extents(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) error {
	if err := r.checkRange(off, n, 1); err != nil {
		return err
	}
	end := off + n
	next := r.dataIn(ctx, uint64(off/PageSize), uint64((end+PageSize-1)/PageSize))
	for dataEnd := off; ; { // The data in [off, dataEnd) has not been reported yet.
		e, err := next()
		if err != nil {
			return r.explain(ctx, err)
		}
		start, last := int64(e.page)*PageSize, e.count == 0
		if last {
			start = end
		}
		if start > dataEnd || last {
			stopped := dataEnd > off && !fn(dataEnd-off, false)
			stopped = stopped || start > dataEnd && !fn(start-dataEnd, true)
			if stopped || last {
				return nil
			}
			off = start
		}
		dataEnd = min(int64(e.end())*PageSize, end)
	}
}

func (r *Reader) checkRange(off, n, unit int64) error {
	if off < 0 || n < 0 || n > r.from.record.Size-off || off%unit != 0 || n%unit != 0 {
		return fmt.Errorf("read %d bytes at %d of copy %v: %w", n, off, r.from.id, atoll.ErrInvalid)
	}
	return nil
}

// explain notes damage in the store, and returns an error that does not wrap the store's. Callers
// would take ErrNotExist for a missing file, and io.ErrUnexpectedEOF for the end of a log.
func (r *Reader) explain(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	kind, id := error(atoll.ErrIO), r.from.id
	if d := damageOf(err); d != nil {
		switch there, lookErr := r.remote.exists(ctx, id.name(stageCopy)); {
		case there:
			kind = atoll.ErrCorrupt
			_ = forEach(ctx, 1, []string{d.marker, id.damage()}, r.remote.mark) // The store may be read-only.
		case lookErr == nil:
			err = errors.New("it is no longer in the store")
		}
	}
	return fmt.Errorf("copy %v: %v: %w", id, err, kind)
}
