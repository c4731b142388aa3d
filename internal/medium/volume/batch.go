package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// TryWriteRuns makes independent durable writes as one entry of the log, and sorts the list. It returns false and
// no error, having written nothing, if one of them needs what only Write does: to be refused or cached, or to wait for
// admission, for a page of the map or for an overlapping write. So none fails or waits because of another.
func (v *Volume) TryWriteRuns(ctx context.Context, list []Run) (done bool, err error) {
	parts, n := v.batchable(list)
	if len(parts) == 0 || v.book(n, 0) > 0 {
		return false, nil
	}
	v.pool.departed.Add(n)
	defer v.pool.arrived.Add(n)
	defer v.owe(-n)
	gen, err := v.begin("write")
	if err != nil {
		return false, err
	}
	defer v.calls.exit(gen)
	begun := time.Now()
	all, ok := v.locks.try(parts)
	if !ok {
		return false, nil
	}
	write := func() error { return v.logShared(ctx, list, parts) }
	if err = write(); errors.Is(err, atoll.ErrNoSpace) {
		err = v.untilSpace(ctx, err, write)
	}
	v.locks.unlock(all)
	if errors.Is(err, atoll.ErrInvalid) && all.to > pageNo(v.size.Load()/atoll.BlockSize) { // The volume has just shrunk.
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("write %d runs from %d on: %w", len(list), list[0].Off, err)
	}
	v.stats.writes.Add(int64(len(list)))
	v.stats.writeBytes.Add(n)
	took := time.Since(begun)
	for _, r := range list {
		v.opts.Background.Note(qos.OfWrite, len(r.Data), took)
	}
	return true, v.serving(ctx, "write")
}

// TakesRuns reports whether TryWriteRuns can succeed at present. It cannot while writes are paced for reclaim.
func (v *Volume) TakesRuns() bool {
	return v.wb == nil && !v.opts.DetectZeros && v.reclaim.delay.perPage.Load() == 0
}

// MapCached reports whether runs can be written without a read of the map, which could fail.
func (v *Volume) MapCached(list []Run) bool {
	return !slices.ContainsFunc(list, func(r Run) bool { return !v.pages.ready(r.pages().from, uint64(len(r.Data)/atoll.BlockSize)) })
}

// batchable sorts runs and returns their pages and their size, or nothing if they cannot share an entry immediately.
func (v *Volume) batchable(list []Run) (parts []pageRange, bytes int64) {
	slices.SortFunc(list, func(a, b Run) int { return cmp.Compare(a.Off, b.Off) })
	parts = make([]pageRange, len(list))
	for i, r := range list {
		n := int64(len(r.Data))
		parts[i], bytes = r.pages(), bytes+n
		overlaps := i > 0 && parts[i].overlaps(parts[i-1])
		if r.Buf == nil || n == 0 || (r.Off|n)%atoll.BlockSize != 0 || overlaps ||
			v.check("write", r.Off, n, true) != nil || !v.pages.ready(parts[i].from, uint64(n/atoll.BlockSize)) {
			return nil, 0
		}
	}
	blocks := int(bytes / atoll.BlockSize)
	smallest := cmp.Or(v.store.Info().Policy.Segment, int(atoll.SegmentFor(0)))
	if !v.TakesRuns() || !segment.Fits(len(list), blocks) || blocks > smallest/2 {
		return nil, 0
	}
	return parts, bytes
}
