package medium

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/stream"
)

const (
	gatherGap     = 8   // A read passes over this many unwanted blocks, which cost about as much as another read.
	gatherDirect  = 64  // An extent of this many blocks is read by itself, which saves a copy.
	gatherSpan    = 128 // A read through a buffer has at most this many blocks.
	gatherBuffers = 2   // A call holds at most this many buffers.
	gatherReads   = 8   // A call has at most this many reads in flight.
)

// extent is a run of blocks that are adjacent both on disk and in the caller's memory.
type extent struct {
	from       body
	at, blocks atoll.BlockNo
	index      atoll.BlockNo // index is the first block's position in memory.
	first      *origin       // It is set for encrypted blocks in a compressed segment.
}

func (e extent) end() atoll.BlockNo { return e.at + e.blocks }

// of returns the extent's part of the caller's memory.
func (e extent) of(dst []byte, sums []uint32) ([]byte, []uint32) {
	return dst[e.index.Bytes():][:e.blocks.Bytes()], sums[e.index:][:e.blocks]
}

// locator resolves locations, which never change, to the places where their blocks are now.
type locator interface {
	// resolve returns the longest extent that begins with a block, and its cipher.
	resolve(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo) (extent, crypt.Segment, error)
}

// Gather is ReadSums for blocks anywhere in the log: block i of dst and sums[i] come from locs[i], unless that is 0.
// Blocks that are close on disk share a read. It returns the number of extents on disk. Unlike ReadSums it does not
// retry when a block moves meanwhile, and it can fail for damage to blocks in between.
func (m *Medium) Gather(ctx context.Context, locs []atoll.Location, dst []byte, sums []uint32) (extents int, err error) {
	if err := m.check(); err != nil {
		return 0, err
	}
	if extents, err = gather(ctx, m.opts.Nodes, m, locs, dst, sums); err != nil {
		return 0, cmp.Or(m.check(), err)
	}
	return extents, m.Serving(ctx)
}

// Gather is like Medium.Gather.
func (v *View) Gather(ctx context.Context, locs []atoll.Location, dst []byte, sums []uint32) (extents int, err error) {
	extents, err = gather(ctx, v.opts.Nodes, v, locs, dst, sums)
	return extents, cmp.Or(v.Serving(ctx), err)
}

func gather(ctx context.Context, nodes *stream.Nodes, l locator, locs []atoll.Location, dst []byte, sums []uint32) (int, error) {
	type encrypted struct {
		index, blocks atoll.BlockNo
		cipher        crypt.Segment
	}
	var list []extent
	var runs []encrypted
	err := eachExtent(ctx, l, locs, func(e extent, cipher crypt.Segment) {
		list = appendExtent(list, e)
		if cipher.Salt != 0 {
			runs = append(runs, encrypted{e.index, e.blocks, cipher})
		}
	})
	if err == nil {
		err = readExtents(ctx, nodes, list, dst, sums)
	}
	if err != nil {
		return 0, err
	}
	for _, r := range runs {
		p, crcs := extent{index: r.index, blocks: r.blocks}.of(dst, sums)
		r.cipher.Decrypt(locs[r.index].Block(), p, crcs)
	}
	return len(list), nil
}

// eachExtent calls fn, in order, for each run of consecutive locations whose blocks are still together.
func eachExtent(ctx context.Context, l locator, locs []atoll.Location, fn func(extent, crypt.Segment)) error {
	for i := 0; i < len(locs); {
		if locs[i] == 0 {
			i++
			continue
		}
		o, block := locs[i].Ordinal(), locs[i].Block()
		e, cipher, err := l.resolve(ctx, o, block)
		if err != nil {
			return err
		}
		longest := e.blocks
		e.index, e.blocks = atoll.BlockNo(i), 1
		for i++; i < len(locs) && e.blocks < longest && locs[i].Ordinal() == o && locs[i].Block() == block+e.blocks; i++ {
			e.blocks++
		}
		if e.from.compressed != nil && cipher.Salt != 0 {
			e.first = &origin{cipher, block}
		}
		fn(e, cipher)
	}
	return nil
}

// appendExtent extends the last extent if e continues it.
func appendExtent(list []extent, e extent) []extent {
	if len(list) > 0 && e.first == nil && list[len(list)-1].first == nil {
		if last := &list[len(list)-1]; last.from.seg == e.from.seg && last.end() == e.at && last.index+last.blocks == e.index {
			last.blocks += e.blocks
			return list
		}
	}
	return append(list, e)
}

// planReads sorts extents by their place on disk, and returns those of each read.
func planReads(list []extent) (reads [][]extent) {
	slices.SortFunc(list, func(a, b extent) int {
		return cmp.Or(cmp.Compare(a.from.seg.Medium, b.from.seg.Medium), cmp.Compare(a.from.seg.Ordinal, b.from.seg.Ordinal), cmp.Compare(a.at, b.at))
	})
	for len(list) > 0 {
		n := 1
		for ; n < len(list); n++ {
			last, e := list[n-1], list[n]
			near := e.from.seg == last.from.seg && e.at >= last.end() && e.at-last.end() <= gatherGap
			if !near || max(last.blocks, e.blocks) >= gatherDirect || e.end()-list[0].at > gatherSpan {
				break
			}
		}
		reads, list = append(reads, list[:n]), list[n:]
	}
	return reads
}

// readExtents reads blocks as they are stored. Nothing touches dst after it has returned.
func readExtents(ctx context.Context, nodes *stream.Nodes, list []extent, dst []byte, sums []uint32) error {
	if len(list) == 1 {
		return readSpan(ctx, nodes, list, dst, sums, nil)
	}
	reads := planReads(list)
	buffers := make(chan struct{}, gatherBuffers)
	var errs [gatherReads]error
	var next atomic.Int64
	work := func(worker int) {
		for i := next.Add(1); i <= int64(len(reads)) && errs[worker] == nil; i = next.Add(1) {
			errs[worker] = readSpan(ctx, nodes, reads[i-1], dst, sums, buffers)
		}
	}
	var wg sync.WaitGroup
	for worker := 1; worker < min(len(reads), gatherReads); worker++ {
		wg.Go(func() { work(worker) })
	}
	work(0)
	wg.Wait()
	return cmp.Or(errs[:]...)
}

// readSpan makes one read. Several extents need a buffer, for which buffers is the semaphore.
func readSpan(ctx context.Context, nodes *stream.Nodes, list []extent, dst []byte, sums []uint32, buffers chan struct{}) error {
	first := list[0]
	if len(list) == 1 && first.from.compressed != nil {
		return readCompressed(ctx, nodes, list, dst, sums)
	}
	if len(list) == 1 {
		p, crcs := first.of(dst, sums)
		return first.from.readSums(ctx, nodes, first.at, p, crcs)
	}
	if err := acquire(ctx, buffers); err != nil {
		return fmt.Errorf("read segment %v: %w", first.from.seg, err)
	}
	defer func() { <-buffers }()
	if first.from.compressed != nil {
		return readCompressed(ctx, nodes, list, dst, sums)
	}
	blocks := list[len(list)-1].end() - first.at
	buf, all := host.Alloc(int(blocks.Bytes())), make([]uint32, blocks)
	defer buf.Release()
	if err := first.from.readSums(ctx, nodes, first.at, buf.Bytes(), all); err != nil {
		return err
	}
	for _, e := range list {
		p, crcs := e.of(dst, sums)
		copy(p, buf.Bytes()[(e.at-first.at).Bytes():])
		copy(crcs, all[e.at-first.at:])
	}
	return nil
}

// readCompressed is readSpan for a compressed segment.
func readCompressed(ctx context.Context, nodes *stream.Nodes, list []extent, dst []byte, sums []uint32) error {
	runs := make([]wanted, len(list))
	for i, e := range list {
		runs[i].at = e.at
		runs[i].dst, runs[i].sums = e.of(dst, sums)
		if e.first != nil {
			runs[i].first = *e.first
		}
	}
	return list[0].from.decompress(ctx, nodes, runs)
}
