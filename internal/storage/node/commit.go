package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// item is one entry of the commit queue: a verified batch, or a barrier.
type item struct {
	a       *wire.Append
	vec     *host.Vec // a reference
	seg     *seg
	h       segment.Header // within vec
	crc     uint32         // of the header block
	at      time.Time
	run     *part // of its segment, in this round
	verdict verdict
	err     error
	barrier chan struct{} // closed when all before it of its segment is done
}

func (it *item) alone() bool { return it.a != nil && it.a.Alone }

// haul is what a node has in one round.
type haul struct {
	node  *Node
	items []item
	runs  []*part // one for each segment
	bytes int64   // written

	loose []*looseWrite // The first haul of a round lends this to flush.
}

// queue holds what a node has for the committer, bounded.
type queue struct {
	max  int
	wake chan struct{} // the committer's
	mu   struct {
		sync.Mutex
		items  []item
		closed error         // why nothing more is taken
		chosen map[*seg]bool // It is empty outside take.
	}
}

func (q *queue) push(it item) error {
	q.mu.Lock()
	switch {
	case q.mu.closed != nil:
		q.mu.Unlock()
		return q.mu.closed
	case len(q.mu.items) >= q.max && it.barrier == nil:
		q.mu.Unlock()
		return fmt.Errorf("append to segment %v: queue of %d is full: %w", it.seg.id, q.max, atoll.ErrBusy)
	}
	q.mu.items = append(q.mu.items, it)
	q.mu.Unlock()
	q.poke()
	return nil
}

// poke wakes the committer.
func (q *queue) poke() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// empty reports whether nothing is queued.
func (q *queue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.mu.items) == 0
}

// take takes the items of the segments that have waited longest, within a width, and reports whether it has left any.
// It uses the slice spare.
func (q *queue) take(spare []item, width int) (items []item, left bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.mu.items
	if len(all) <= width {
		q.mu.items = spare[:0]
		return all, false
	}
	if q.mu.chosen == nil {
		q.mu.chosen = map[*seg]bool{}
	}
	chosen, room := q.mu.chosen, width*widthBytes
	defer clear(chosen)
	items, q.mu.items = spare[:0], all[:0]
	for _, it := range all {
		if room <= 0 || len(chosen) == width && !chosen[it.seg] {
			q.mu.items = append(q.mu.items, it)
			continue
		}
		chosen[it.seg], items = true, append(items, it)
		if it.vec != nil {
			room -= it.vec.Size()
		}
	}
	clear(all[len(q.mu.items):])
	return items, len(q.mu.items) > 0
}

func (q *queue) close(why error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.closed == nil {
		q.mu.closed = why
	}
}

// Append implements wire.Node. The batch is verified here, in the caller's
// goroutine.
func (n *Node) Append(a *wire.Append) {
	n.append(a)
}

func (n *Node) append(a *wire.Append) {
	a.Queued, a.Commit = 0, 0
	it, err := n.verify(a)
	if err == nil {
		it.vec = a.Vec.Retain()
		it.seg.appending.Add(1)
		if err = n.queue.push(it); err != nil {
			it.seg.appending.Add(-1)
			it.vec.Release()
		}
	}
	if err != nil {
		n.answer(a, err)
	}
}

// answer sends a back, unless the sender carries it out itself.
func (n *Node) answer(a *wire.Append, err error) {
	a.Err = err
	if a.Done == nil {
		return
	}
	select {
	case a.Done <- a:
	default:
		atoll.Assert(false, "no room for the answer to an append to segment %v", a.Seg)
	}
}

// verify checks everything about a batch that does not depend on the tail.
func (n *Node) verify(a *wire.Append) (item, error) {
	if err := n.refuseWrites(); err != nil {
		return item{}, fmt.Errorf("append to segment %v: %w", a.Seg, err)
	}
	s, err := n.lookup(a.Seg)
	if err != nil {
		return item{}, err
	}
	v := a.Vec.Slices()
	if len(v) == 0 || len(v[0]) < atoll.BlockSize {
		return item{}, fmt.Errorf("append to segment %v: %d bytes: %w", a.Seg, a.Vec.Size(), atoll.ErrInvalid)
	}
	h, err := segment.ParseHeader(v[0])
	if err != nil {
		return item{}, fmt.Errorf("append to segment %v: %w", a.Seg, err)
	}
	if h.Segment() != a.Seg || h.Offset() != a.Offset || a.Vec.Size() != (1+h.Blocks())*atoll.BlockSize {
		return item{}, fmt.Errorf("append to segment %v at block %d: header is of segment %v at %d, %d bytes: %w",
			a.Seg, a.Offset, h.Segment(), h.Offset(), a.Vec.Size(), atoll.ErrInvalid)
	}
	if !a.Vec.Sound() { // or the node of another copy in this process has looked
		if i, ok := checkPayload(v, h); !ok {
			return item{}, fmt.Errorf("append to segment %v at block %d: payload block %d: %w", a.Seg, a.Offset, i, atoll.ErrCorrupt)
		}
		a.Vec.SetSound()
	}
	return item{a: a, seg: s, h: h, crc: segment.CRC(v[0][:atoll.BlockSize]), at: time.Now()}, nil
}

// checkPayload compares the blocks after the first with the header's checksums.
func checkPayload(v [][]byte, h segment.Header) (bad int, ok bool) {
	i := -1 // the header block
	for _, p := range v {
		for ; len(p) >= atoll.BlockSize; p = p[atoll.BlockSize:] {
			if i >= 0 && segment.CRC(p[:atoll.BlockSize]) != h.BlockCRC(i) {
				return i, false
			}
			i++
		}
		if len(p) > 0 {
			return i, false
		}
	}
	return i, i == h.Blocks()
}

// barrier returns when every append to s queued so far has been committed or
// refused. The appends of other segments may stay queued.
func (n *Node) barrier(s *seg) error {
	if s.appending.Load() == 0 {
		return n.stopped()
	}
	done := make(chan struct{})
	if err := n.queue.push(item{seg: s, barrier: done}); err != nil {
		return err
	}
	<-done
	return nil
}

// admit judges one batch and adds it to its segment's write.
func (n *Node) admit(it *item) (verdict, error) {
	s := it.seg
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.runs == nil {
		s.mu.runs = new([2]part)
	}
	m, r := &s.mu, &s.mu.runs[s.now]
	if m.gone || m.missing {
		return refused, fmt.Errorf("append to segment %v: %w", s.id, atoll.ErrNotExist)
	}
	if m.err != nil {
		return refused, m.err
	}
	it.run = r
	if !r.active {
		t := m.tail
		if before := &s.mu.runs[1-s.now]; before.active {
			t = before.tail
		}
		r.seg, r.active, r.err, r.tail, r.base = s, true, nil, t, t.next
		r.prewritten = m.st.flags&(prewritten|punched) == prewritten
		r.size = m.st.size
		if m.st.flags&punched != 0 || m.runFailed {
			s.filled, m.runFailed = 0, false
		}
		r.vec, r.crcs, r.starts = r.vec[:0], r.crcs[:0], r.starts[:0]
		h := n.haul()
		h.runs = append(h.runs, r)
	}
	l := limits{fence: m.st.epoch, size: m.st.size, sealed: m.sealing || m.st.flags&sealed != 0}
	v, err := r.tail.judge(l, s.id, it.a.Epoch, it.h)
	switch v {
	case accepted:
		r.tail.advance(it.h)
		r.vec = append(r.vec, it.vec.Slices()...)
		r.starts = append(r.starts, it.h.Offset())
		r.crcs = append(r.crcs, it.crc)
		for i := range it.h.Blocks() {
			r.crcs = append(r.crcs, it.h.BlockCRC(i))
		}
	case repeated:
		if !s.has(it.h.Offset(), it.crc) {
			return refused, fmt.Errorf("append to segment %v at block %d: another batch is there: %w", s.id, it.h.Offset(), atoll.ErrConflict)
		}
	}
	return v, err
}

// has reports whether the batch at block b, durable or of this round or the one
// that is being flushed, has the header checksum crc. The caller holds s.mu and
// has the committer's turn.
func (s *seg) has(b atoll.BlockNo, crc uint32) bool {
	idx := &s.mu.idx
	for _, r := range []*part{&s.mu.runs[s.now], &s.mu.runs[1-s.now]} {
		if r.active && b >= r.base {
			_, ok := slices.BinarySearch(r.starts, b)
			return ok && r.crcs[b-r.base] == crc
		}
	}
	_, ok := slices.BinarySearch(idx.batches, b)
	return ok && idx.crcs[b] == crc
}

// prepare opens the files of the round's segments. It returns the bytes to be
// written, how many segments there are, and how many of them a shared flush
// would serve.
func (h *haul) prepare() (bytes, writes, shared int) {
	n := h.node
	for _, r := range h.runs {
		s := r.seg
		r.shared, r.timed, r.ahead = false, false, 0
		if len(r.vec) == 0 {
			continue
		}
		bytes += len(r.crcs) * atoll.BlockSize
		writes++
		if s.handle == nil {
			if s.handle, r.err = n.handles.acquire(s.id); r.err != nil {
				s.handle = nil
				continue
			}
		}
		if r.shared = n.sharedFlush && r.flushShared(); r.shared {
			shared++
		}
	}
	return bytes, writes, shared
}

// end returns the block behind the run's last.
func (r *part) end() atoll.BlockNo { return r.base + atoll.BlockNo(len(r.crcs)) }

// write writes the round's runs, durably but for those that are flushed later.
func (h *haul) write() {
	var writes host.Queue
	for i, r := range h.runs {
		switch {
		case len(r.vec) == 0 || r.err != nil:
		case len(r.crcs) > mediumRun || i == len(h.runs)-1: // Large writes side by side would make a hard disk seek between them.
			r.write()
		default:
			writes.Go(r.write)
		}
	}
	writes.Wait()
}

func (r *part) write() { r.err = r.seg.handle.file.WriteVec(r.vec, r.base.Bytes(), !r.loose) }

// flushShared reports whether a flush of the disk, by a sync of any file, makes
// the run durable: it bypasses the page cache and changes nothing but the
// contents of blocks that the file has.
func (r *part) flushShared() bool {
	return r.seg.handle.file.Direct() && (r.prewritten || r.end() <= r.seg.filled)
}

// publish makes a run's outcome the segment's state.
func (h *haul) publish(r *part) {
	n, s, err := h.node, r.seg, r.err
	if len(r.vec) > 0 && err != nil {
		n.log.Error("segment write failed", "seg", s.id, "err", err)
		err = n.writeFailed(s, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.mu
	if err == nil && r.base != m.tail.next { // the run before, still under way then, failed
		err = cmp.Or(m.err, fmt.Errorf("append to segment %v at block %d: it ends at %d: %w", s.id, r.base, m.tail.next, atoll.ErrGap))
	}
	if err == nil && len(r.vec) > 0 {
		m.tail = r.tail
		m.idx.crcs = append(m.idx.crcs, r.crcs...)
		m.idx.batches = append(m.idx.batches, r.starts...)
		size := int64(len(r.crcs)) * atoll.BlockSize
		h.bytes += size
		n.appended.Add(size)
	}
	if err != nil { // what is repeated may be of the run before
		r.base = min(r.base, m.tail.next)
		m.runFailed = true
	}
	clear(r.vec)
	r.err, r.active = err, false
}

// writeFailed classifies an error of a write or sync of s. All but lack of room
// end the segment's life as far as writes go (S6).
func (n *Node) writeFailed(s *seg, err error) error {
	if errors.Is(err, atoll.ErrNoSpace) {
		n.noteNoSpace()
		return fmt.Errorf("append to segment %v: %w", s.id, err)
	}
	err = fmt.Errorf("append to segment %v: %w (%w)", s.id, atoll.ErrIO, err)
	s.mu.Lock()
	s.mu.err = err
	s.mu.Unlock()
	n.diskError()
	return err
}

// finish answers the appends of a round, in one pass.
func (h *haul) finish(start, now time.Time, why error) {
	n, took := h.node, now.Sub(start)
	if why == nil {
		n.metrics.committed(took, h.bytes)
		h.bytes = 0
	}
	for i := range h.items {
		it := &h.items[i]
		if it.barrier != nil {
			close(it.barrier)
			continue
		}
		err := it.err
		switch {
		case why != nil:
			err = fmt.Errorf("append to segment %v: %w", it.a.Seg, why)
		case err == nil && it.run.err != nil && it.h.Offset() >= it.run.base:
			err = it.run.err
		}
		it.vec.Release()
		it.seg.appending.Add(-1)
		it.a.Queued, it.a.Commit = start.Sub(it.at), took
		if err == nil {
			n.recent.add(it.a.Queued + took)
			if !it.a.Paced {
				n.felt(qos.OfNodeAppend, it.h.Blocks()*atoll.BlockSize, it.a.Queued+took)
			}
			n.metrics.appended(it.a.Queued, took)
		}
		if it.a.Err = err; it.a.Done == nil || !it.a.Received() {
			n.answer(it.a, err)
		}
	}
}
