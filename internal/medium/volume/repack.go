package volume

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

const (
	// repackPages is the most data that Repack writes again: one entry holds it.
	repackPages = 64
	// repackOverhead is how many blocks the result takes beside its pages and their leaves,
	// with some more so that it is worth the work.
	repackOverhead = 28
)

// Repack shrinks a volume on medium m that holds a few pages in a much longer log, as
// an index leaves it. Compaction would not: each segment is too short to pay for its
// remap and manifest. Repack writes all pages again in one entry, after which a checkpoint
// drops every older segment. It does nothing to other volumes, nor to those with
// versions or ancestors. No version may be made meanwhile.
func (v *Volume) Repack(ctx context.Context, m *medium.Medium) error {
	if err := v.check("repack", 0, 0, true); err != nil {
		return err
	}
	st, mapped := v.store.State(), v.mappedPages()
	written := m.Filled()
	if len(st.Versions)+len(st.Ancestors) > 0 || mapped > 4*repackPages || written <= repackOverhead*atoll.BlockSize {
		return nil
	}
	done, err := v.rewriteAll(ctx, m, written)
	// The second checkpoint drops the segments that only the manifest before the first kept.
	for i := 0; i < 2 && done && err == nil; i++ {
		err = v.checkpoint(ctx)
	}
	if err != nil {
		return fmt.Errorf("repack volume %v: %w", v.id, err)
	}
	return nil
}

// rewriteAll writes all pages into a new segment, if they are few and that takes less than
// written bytes.
func (v *Volume) rewriteAll(ctx context.Context, m *medium.Medium, written int64) (done bool, err error) {
	// The store shows a recent version only once that is in the manifest.
	if err := v.Settled(ctx); err != nil || len(v.store.State().Versions) > 0 {
		return false, err
	}
	size := v.Size()
	all := span(0, size)
	if err := v.locks.lock(ctx, all); err != nil {
		return false, err
	}
	defer v.locks.unlock(all)
	if err := v.wb.flush(ctx); err != nil {
		return false, err
	}
	var parts []pageRange
	var at, pages int64
	err = v.Extents(ctx, 0, size, func(n int64, hole bool) bool {
		if !hole {
			parts, pages = append(parts, span(at, n)), pages+n/atoll.BlockSize
		}
		at += n
		return pages <= repackPages
	})
	blocks := pages + int64(len(parts)) + repackOverhead
	if err != nil || pages == 0 || pages > repackPages || written <= blocks*atoll.BlockSize || len(v.store.State().Versions) > 0 {
		return false, err
	}
	buf := host.Alloc(int(pages) * atoll.BlockSize)
	defer buf.Release()
	runs, rest := make([]Run, len(parts)), buf.Bytes()
	for i, r := range parts {
		n := int(r.to-r.from) * atoll.BlockSize
		runs[i], rest = Run{Buf: buf, Data: rest[:n], Off: int64(r.from) * atoll.BlockSize}, rest[n:]
		if err := v.readPages(ctx, r.from, runs[i].Data); err != nil {
			return false, err
		}
	}
	for _, lane := range []catalog.Lane{catalog.Hot, catalog.Bulk} {
		if err := m.Roll(ctx, lane); err != nil {
			return false, err
		}
	}
	return true, v.logShared(ctx, runs, parts)
}
