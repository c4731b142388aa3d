package volume

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// Large writes that are marked with Direct and run at the same time share a direct segment (medium.WriteDirect), as in a
// group commit. Each waits for the segment with its range locked, appends its own links, and changes the map as any
// other write does. One that gets no segment, for whatever reason, goes on to the hot lane.

const (
	// DirectPiece is the smallest write that joins a direct segment.
	DirectPiece = 512 << 10
	// DirectLeast and directMost bound a direct segment, unless the medium's segments are smaller.
	DirectLeast = 4 << 20
	directMost  = 32 << 20
	// A segment begins when no write has come for directGap. Too few bytes wait for directLongGap. Then they get replicas,
	// unless another segment was written within directStream, which makes them the ends of larger transfers.
	directGap     = 5 * time.Millisecond
	directLongGap = 50 * time.Millisecond
	directStream  = time.Second
	// directWait bounds the wait for a segment. It leaves a request the time to write replicas.
	directWait = atoll.RequestTimeout / 2
	// No write waits for directRest after directMisses waits in a row were for too few bytes, or after a segment has
	// failed. The rest is shorter if that has failed quickly.
	directRest   = 10 * time.Second
	directMisses = 8
)

type directKey struct{}

// Direct marks ctx as that of a bulk transfer with many writes in flight. On a medium with an erasure code, its large writes
// go straight to shards. They take longer, and are durable on return in either mode.
func Direct(ctx context.Context) context.Context { return context.WithValue(ctx, directKey{}, true) }

// directQueue has the writes that wait for a direct segment.
type directQueue struct {
	m    *medium.Medium // It is nil if the volume writes no direct segments.
	kick chan struct{}

	mu      sync.Mutex
	waiting []*directWrite
	arrived time.Time // The last write came then.
	running int       // So many segments are being written.
	wrote   time.Time // The last segment was complete then.
	misses  int
	resume  time.Time // No write is taken before.
}

// directWrite is a write that waits for a direct segment.
type directWrite struct {
	buf     *host.Buffer // The queue, and then the segment, holds a reference.
	records []medium.Payload
	bytes   int64

	seg   *medium.Direct // It stays nil if the write gets none.
	first int            // This is the number of its first record in seg.
	ready chan struct{}  // It is closed when seg is final.
	left  chan struct{}  // It is closed when the write appends no more links.
}

func (v *Volume) startDirect() {
	if s, ok := v.store.(onMedium); ok {
		v.direct.m, v.direct.kick = s.Medium, make(chan struct{}, 1)
		v.wg.Go(v.groupDirect)
	}
}

// TakesDirect reports whether Direct has an effect now.
func (v *Volume) TakesDirect() bool { return v.direct.most() > 0 }

// most returns the size of the largest segment, or 0.
func (q *directQueue) most() int64 {
	if q.m == nil {
		return 0
	}
	return min(q.m.DirectBytes(), directMost)
}

// passDirect puts the record of the next event behind the places of all that is in the map (V12).
func (v *Volume) passDirect(ctx context.Context) error {
	if v.direct.m == nil {
		return nil
	}
	return v.direct.m.PassDirect(ctx)
}

// writeDirect is writePages by way of a direct segment. Unless it is done or has failed, nothing has changed.
func (v *Volume) writeDirect(ctx context.Context, p pageNo, buf *host.Buffer, data []byte, era uint64) (done bool, err error) {
	if len(data) < DirectPiece || ctx.Value(directKey{}) == nil {
		return false, nil
	}
	pages := uint64(len(data) / atoll.BlockSize)
	if int64(len(data)) > v.direct.most() || v.wb.holds(p, pages) {
		return false, nil
	}
	events := v.hist.events()
	w := newDirectWrite(p, buf, data)
	if !v.direct.join(w) {
		return false, nil
	}
	defer close(w.left)
	if !v.awaitDirect(ctx, w) {
		return false, nil
	}
	gen, err := v.enter(ctx, &v.gate, p, pages, era)
	if err != nil {
		return false, err
	}
	defer v.gate.exit(gen)
	if v.hist.events() != events || v.hist.doubt.Load() { // The segment's places may lie before a version that lacks these pages (V12).
		return false, nil
	}
	e := w.seg.Links(w.first, len(w.records))
	err = v.outcome(ctx, e, v.store.Append(ctx, catalog.Hot, e), pageRange{p, p + pageNo(pages)})
	if errors.Is(err, atoll.ErrNoSpace) { // The ordinary path waits for space.
		return false, nil
	}
	if err == nil {
		v.applyDirect(w)
	}
	return err == nil, err
}

// events returns how many events have happened or may have.
func (h *history) events() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count
}

func newDirectWrite(p pageNo, buf *host.Buffer, data []byte) *directWrite {
	w := &directWrite{buf: buf, bytes: int64(len(data)), ready: make(chan struct{}), left: make(chan struct{})}
	for part := range slices.Chunk(data, atoll.MaxBatchBlocks*atoll.BlockSize) {
		rec := segment.Record{Kind: kindData, Blocks: uint16(len(part) / atoll.BlockSize), Key: uint64(p)}
		w.records, p = append(w.records, medium.Payload{Record: rec, Data: part}), p+pageNo(rec.Blocks)
	}
	return w
}

// awaitDirect reports whether a write has got a segment in time.
func (v *Volume) awaitDirect(ctx context.Context, w *directWrite) bool {
	timer := time.NewTimer(directWait)
	defer timer.Stop()
	select {
	case <-w.ready:
		return w.seg != nil
	case <-timer.C:
	case <-ctx.Done():
	case <-v.ctx.Done():
	}
	q := &v.direct
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.Index(q.waiting, w); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
		w.buf.Release()
	}
	return false
}

// applyDirect puts a write whose links are durable into the map.
func (v *Volume) applyDirect(w *directWrite) {
	var locs [atoll.MaxBatchBlocks]atoll.Location
	for i, r := range w.records {
		o, block, sums := w.seg.Place(w.first + i)
		for k, sum := range sums {
			locs[k] = v.pages.location(o, block+atoll.BlockNo(k), sum, r.Key+uint64(k))
		}
		v.pages.put(pageNo(r.Key), locs[:len(sums)])
		v.logged(len(sums))
	}
}

// join queues a write, unless the queue rests.
func (q *directQueue) join(w *directWrite) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	if now.Before(q.resume) {
		return false
	}
	w.buf.Retain()
	q.waiting, q.arrived = append(q.waiting, w), now
	q.wake()
	return true
}

func (q *directQueue) wake() {
	select {
	case q.kick <- struct{}{}:
	default:
	}
}

// groupDirect makes segments of the writes that wait.
func (v *Volume) groupDirect() {
	timer := time.NewTimer(directGap)
	defer timer.Stop()
	for {
		select {
		case <-v.direct.kick:
		case <-timer.C:
		case <-v.ctx.Done():
			return
		}
		if wait := v.startSegment(); wait > 0 {
			timer.Reset(wait)
		}
	}
}

// startSegment starts a segment or turns the waiting writes away, if it is time. It returns when to look again; 0
// means after the next write or segment.
func (v *Volume) startSegment() time.Duration {
	q := &v.direct
	most := q.most()
	least := min(DirectLeast, most/2)
	q.mu.Lock()
	defer q.mu.Unlock()
	n, bytes := 0, int64(0)
	for ; n < len(q.waiting) && bytes+q.waiting[n].bytes <= most; n++ {
		bytes += q.waiting[n].bytes
	}
	full, quiet := n < len(q.waiting), time.Since(q.arrived)
	switch {
	case len(q.waiting) == 0:
		return 0
	case n == 0 || time.Now().Before(q.resume):
		q.refuse()
		return 0
	case q.running == medium.MaxDirect || q.running > 0 && !full && bytes < 2*least:
		return 0
	case full:
	case bytes >= least && quiet < directGap:
		return directGap - quiet
	case bytes < least && quiet < directLongGap:
		return directLongGap - quiet
	case bytes < least:
		if q.misses++; q.misses == directMisses {
			q.misses, q.resume = 0, time.Now().Add(directRest)
		}
		if time.Since(q.wrote) > directStream {
			q.refuse()
			return 0
		}
	}
	claim := v.opts.Memory.Share(budget.Shards).Claim()
	if !claim.TryWithin(q.m.DirectMemory(bytes)) {
		if q.running == 0 {
			q.refuse()
		}
		return 0
	}
	group := slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	if bytes >= least {
		q.misses = 0
	}
	q.running++
	q.wake()
	v.wg.Go(func() { v.writeSegment(group, &claim) })
	return 0
}

// refuse sends all waiting writes on to the hot lane. q.mu is held.
func (q *directQueue) refuse() {
	for _, w := range q.waiting {
		w.buf.Release()
		close(w.ready)
	}
	q.waiting = nil
}

// writeSegment writes a direct segment for a group, and keeps it until each write has appended its links.
func (v *Volume) writeSegment(group []*directWrite, claim *budget.Claim) {
	q := &v.direct
	var records []medium.Payload
	for _, w := range group {
		w.first, records = len(records), append(records, w.records...)
	}
	ctx, cancel := context.WithTimeout(v.ctx, directWait)
	begun := time.Now()
	seg, err := q.m.WriteDirect(ctx, records)
	cancel()
	claim.Release()
	q.mu.Lock()
	q.running--
	if err != nil {
		q.resume = time.Now().Add(min(directRest/10+2*time.Since(begun), directRest))
	} else {
		q.wrote = time.Now()
	}
	q.mu.Unlock()
	q.wake()
	for _, w := range group {
		w.buf.Release()
		w.seg = seg
		close(w.ready)
	}
	if err != nil {
		v.log.InfoContext(v.ctx, "large writes get replicas first", "err", err)
		return
	}
	for _, w := range group {
		select {
		case <-w.left:
		case <-v.ctx.Done():
			return
		}
	}
	seg.Release()
}
