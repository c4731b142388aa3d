package remote

import (
	"context"
	"fmt"
	"iter"
	"math"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

const (
	// readPages is how much of a Source a worker holds at a time.
	readPages = 256
	// heldEvery is after how many packs a copy checks that it has not been superseded.
	heldEvery = 64
)

// changes returns what differs from the base, as holes and unsent pages. The caller calls stop.
func (c *copier) changes(ctx context.Context) (_ cursor, stop func()) {
	var since string
	var baseSize int64
	if rec := c.base.record; rec != nil {
		since, baseSize = rec.Version, rec.Size
	}
	size := c.src.Size()
	var failed error
	next, stop := iter.Pull(func(yield func(extent) bool) {
		if since == c.options.Version {
			return
		}
		var end int64
		more := true
		err := c.src.Changes(ctx, since, func(off, n int64, zero bool) bool {
			invalid := off < end || n < 0 || n > size-off || off%PageSize != 0 || n%PageSize != 0
			if more && invalid {
				failed = fmt.Errorf("the source reports a change of %d bytes at %d, which is out of order or not whole pages of it: %w", n, off, atoll.ErrInvalid)
				more = false
			}
			if more && n > 0 {
				e := extent{page: uint64(off / PageSize), count: uint64(n / PageSize)}
				if !zero {
					e.pack = unsentPack()
				}
				end, more = off+n, yield(e)
			}
			return more
		})
		if failed == nil {
			failed = err
			if err == nil {
				failed = ctx.Err() // A truncated list must not pass as complete.
			}
		}
		if more && failed == nil && baseSize > size { // What was cut off must not return when the medium grows.
			yield(extent{page: uint64(size / PageSize), count: uint64((baseSize - size) / PageSize)})
		}
	})
	return func() (extent, error) {
		e, _ := next()
		return e, failed
	}, stop
}

// repairSlot marks unsent pages that have not changed. Unsent pages have no use for their slot.
const repairSlot = 1 << 62

// work returns the changes, and as unsent the base's pages in bad packs. The caller calls stop.
func (c *copier) work(ctx context.Context) (_ cursor, stop func()) {
	changes, stop := c.changes(ctx)
	if len(c.badPacks) == 0 {
		return changes, stop
	}
	return overlay(changes, c.readData(ctx, c.medium, c.base.record.Runs).filter(func(e *extent) bool {
		bad := c.badPacks[e.pack.packID]
		e.pack, e.slot = unsentPack(), repairSlot
		return bad
	})), stop
}

// batch is a stretch of the new run, with at most one pack's worth of unsent pages.
type batch struct {
	number  uint32
	extents []extent
	unsent  int
	sent    int64
	done    chan struct{} // done is closed when all extents have been sent.
}

// send stores the packs in parallel, and adds their extents to index in order.
func (c *copier) send(ctx context.Context, index *runWriter) error {
	if err := c.measure(ctx); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	toPack, inOrder := make(chan *batch), make(chan *batch, 2*c.workers)
	group.Go(func() error {
		defer close(toPack)
		defer close(inOrder)
		return c.plan(ctx, func(b *batch) error {
			for _, queue := range []chan *batch{inOrder, toPack} {
				select {
				case queue <- b:
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			return nil
		})
	})
	for range c.workers {
		group.Go(func() error {
			w := packer{copier: c}
			for b := range toPack {
				if err := w.pack(ctx, b); err != nil {
					return err
				}
				close(b.done)
			}
			return nil
		})
	}
	group.Go(func() error {
		for b := range inOrder {
			select {
			case <-b.done:
			case <-ctx.Done():
				return ctx.Err()
			}
			c.result.Sent += b.sent
			for _, e := range b.extents {
				if e.hole() && c.base.record == nil {
					continue
				}
				if err := index.add(ctx, e); err != nil {
					return err
				}
			}
		}
		return nil
	})
	err := group.Wait()
	c.result.Sent += c.resumedBytes
	return err
}

// measure finds the total for reports of progress.
func (c *copier) measure(ctx context.Context) error {
	if c.options.Progress == nil {
		return nil
	}
	work, stop := c.work(ctx)
	defer stop()
	var total int64
	err := work.withoutHoles().each(func(e extent) error {
		total += e.bytes()
		return nil
	})
	c.progress.add(Progress{Total: total})
	return err
}

// plan cuts the work that was not done before into batches.
func (c *copier) plan(ctx context.Context, submit func(*batch) error) error {
	work, stop := c.work(ctx)
	defer stop()
	resumed := c.resumedPages(ctx).filter(func(e *extent) bool {
		c.result.Resumed += e.bytes()
		c.progress.add(Progress{Done: e.bytes()})
		return true
	})
	b := &batch{done: make(chan struct{})}
	err := overlay(resumed, work).each(func(e extent) error {
		if e.unsent() {
			c.result.Read += e.bytes()
			if e.slot >= repairSlot {
				c.result.Repaired += e.bytes()
			}
		}
		for e.count > 0 {
			n := e.count
			if e.unsent() {
				n = min(n, uint64(c.packPages-b.unsent))
				b.unsent += int(n)
			}
			b.extents = append(b.extents, e.cut(n))
			if b.unsent < c.packPages && len(b.extents) < 2*packPages {
				continue
			}
			if b.number == math.MaxUint32 {
				return fmt.Errorf("a copy has over %d packs: %w", b.number, atoll.ErrTooLarge)
			}
			if err := submit(b); err != nil {
				return err
			}
			b = (&batch{number: b.number + 1, done: make(chan struct{})})
			if b.number%heldEvery == 0 {
				if err := c.held(ctx, stageBegun); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil || len(b.extents) == 0 {
		return err
	}
	return submit(b)
}

// packer is a worker that turns batches into packs.
type packer struct {
	*copier
	builder packBuilder
	buffer  []byte
}

func (w *packer) pack(ctx context.Context, b *batch) error {
	if b.unsent == 0 {
		return nil
	}
	if err := w.builder.reset(w.sealer, b.unsent); err != nil {
		return err
	}
	unsent := sliceCursor(b.extents...).filter(func(e *extent) bool { return e.unsent() })
	if err := w.read(ctx, unsent, min(b.unsent, readPages)); err != nil {
		return err
	}
	table := &w.builder.table
	p := packRef{packID: packID{w.id.session, b.number}, pages: uint16(table.pages)}
	if table.pages > 0 {
		name := w.medium.packName(p.packID)
		object, err := w.builder.finish(name)
		if err != nil {
			return err
		}
		if err := w.store.Put(ctx, name, object); err != nil {
			return err
		}
		w.fence(ctx)
		p.size, b.sent = uint32(len(object)), int64(len(object))
	}
	w.progress.add(Progress{Done: int64(b.unsent) * PageSize, Transferred: b.sent})
	placed := overlay(sliceCursor(table.in(p)...), sliceCursor(b.extents...))
	b.extents = nil
	return placed.each(func(e extent) error {
		b.extents = append(b.extents, e)
		return nil
	})
}

// fence deletes the references of the resumed copies, once this one can be resumed in their place.
func (c *copier) fence(ctx context.Context) {
	if !c.fenced.Swap(true) {
		c.discard(ctx, c.resumed...)
	}
}

// read adds pages of the source to the pack, that many at a time.
func (w *packer) read(ctx context.Context, unsent cursor, pages int) error {
	if len(w.buffer) < pages*PageSize {
		w.buffer = make([]byte, pages*PageSize)
	}
	var pieces []piece
	free := w.buffer
	flush := func() error {
		err := forEach(ctx, pieceRequests, pieces, func(ctx context.Context, p piece) error {
			return w.src.ReadAt(ctx, p.data, int64(p.page)*PageSize)
		})
		if err != nil {
			return fmt.Errorf("read the medium: %w", err)
		}
		for _, p := range pieces {
			w.add(p.page, p.data)
		}
		pieces, free = pieces[:0], w.buffer
		return nil
	}
	err := unsent.each(func(e extent) error {
		for e.count > 0 {
			part := e.cut(uint64(len(free) / PageSize))
			pieces = append(pieces, piece{page: part.page, data: free[:part.bytes():part.bytes()]})
			free = free[part.bytes():]
			if len(free) == 0 {
				if err := flush(); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}

// add puts pages into the pack, those of zeros as holes.
func (w *packer) add(page uint64, data []byte) {
	for len(data) > 0 {
		n := 0
		for n < len(data) && !host.AllZero(data[n:n+PageSize]) {
			n += PageSize
		}
		if n > 0 {
			w.builder.add(page, uint64(w.builder.table.pages), data[:n])
		} else {
			w.builder.addHole(page)
			n = PageSize
		}
		page, data = page+uint64(n/PageSize), data[n:]
	}
}
