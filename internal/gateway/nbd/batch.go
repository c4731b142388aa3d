package nbd

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// Durable writes wait for one another in the device's log anyway, so a goroutine for each gains nothing. The reader
// queues small ones instead. One worker passes all that are queued to the device in one call, and replies to them together.
const (
	// A batch begins beside others once it has pipelineBytes, so that deep queues overlap their round trips.
	pipelineBytes = 64 << 10
	// maxBatchWrites is the most writes in a batch.
	maxBatchWrites = 32
	// maxQueueWait is when a write stops waiting for a slow batch. The device must get it soon, to order it before
	// what its client sends over a new connection.
	maxQueueWait = 10 * time.Millisecond
	// A client with a deep queue answers a batch's replies with a burst of writes. A batch costs about as much as
	// twenty writes in it, so the next one waits for the burst to end: until it is whole, or for a pause of burstGap.
	minBurst = 4
	burstGap = 100 * time.Microsecond
	// Where even the fastest batch takes slowFlush, two halves of a queue would only wait for each other's flush. There
	// only full batches overlap, and a burst may pause slowGaps times.
	slowFlush = 3 * time.Millisecond
	slowGaps  = 8
)

// BlockWrite is a write of all of Buf at Off. Both are aligned to blocks.
type BlockWrite struct {
	Buf *host.Buffer
	Off int64
}

// Batcher is a Device that makes several durable writes in one call. A type that embeds an implementation and
// overrides Write must override these methods too.
type Batcher interface {
	// CanBatch reports, without waiting, whether WriteBatch is worth a try.
	CanBatch() bool
	// WriteBatch acts like concurrent calls of Write with fua; an error is that of each. If it returns false and
	// no error, the caller must pass each to Write. It does not keep or change the list.
	WriteBatch(ctx context.Context, list []BlockWrite) (done bool, err error)
}

// BatcherOf returns dev as a Batcher if it can batch now, and otherwise nil.
func BatcherOf(dev Device) Batcher {
	if b, ok := dev.(Batcher); ok && b.CanBatch() {
		return b
	}
	return nil
}

// CanBatch implements Batcher. Rate limits admit requests one by one.
func (l *limited) CanBatch() bool { return !l.q.Active() && BatcherOf(l.Device) != nil }

// WriteBatch implements Batcher.
func (l *limited) WriteBatch(ctx context.Context, list []BlockWrite) (bool, error) {
	if !l.CanBatch() {
		return false, nil
	}
	return l.Device.(Batcher).WriteBatch(ctx, list)
}

// writeQueue holds the writes of a connection that wait for a batch. While it has any, a worker is bound to call take.
type writeQueue struct {
	mu       sync.Mutex
	requests []*request
	bytes    int
	running  int  // This many writes are in batches at the device or being answered.
	starting bool // A worker is on its way to take a batch.
	depth    int  // The client had this many small writes in flight when the last batch ended.
	timed    bool // A timer will call startOverdue.

	fastest time.Duration // This minimum of the batches' times creeps upward.
}

// due reports whether a batch should begin. q.mu is held.
func (q *writeQueue) due() bool {
	if len(q.requests) == 0 {
		return false
	}
	enough := pipelineBytes
	if q.fastest >= slowFlush {
		enough = maxBatchWrites * atoll.BlockSize
	}
	return q.running == 0 || q.bytes >= enough || time.Since(q.requests[0].start) >= maxQueueWait
}

// queueWrite queues r, and reports whether the caller must run batches.
func (c *conn) queueWrite(r *request) bool {
	q := &c.writes
	q.mu.Lock()
	defer q.mu.Unlock()
	q.requests, q.bytes = append(q.requests, r), q.bytes+int(r.n)
	return c.needsWorker()
}

// needsWorker reports whether the caller must provide another worker for the queue, which is locked and not empty.
func (c *conn) needsWorker() bool {
	q := &c.writes
	start := !q.starting && q.due()
	q.starting = q.starting || start
	if !q.timed && (!start || len(q.requests) > maxBatchWrites) {
		q.timed = true
		time.AfterFunc(maxQueueWait, c.startOverdue)
	}
	return start
}

// startOverdue starts a worker for writes that have waited too long.
func (c *conn) startOverdue() {
	q := &c.writes
	q.mu.Lock()
	defer q.mu.Unlock()
	q.timed = false
	if len(q.requests) > 0 && c.needsWorker() {
		c.wg.Go(c.runBatches) // The group is not empty while writes are queued.
	}
}

// take ends a worker's last batch, which is empty at first, and returns its next in the same memory. An empty one ends
// the worker's duty.
func (q *writeQueue) take(last []*request) []*request {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(last) > 0 {
		q.running -= len(last)
		if q.starting {
			return nil
		}
	}
	q.starting = q.starting || q.due() // A batch that was due stays so, since no timer watches it.
	if !q.starting {
		return nil
	}
	q.awaitBurst(pause)
	q.starting = false
	next := append(last[:0], q.requests[:min(len(q.requests), maxBatchWrites)]...)
	q.requests = slices.Delete(q.requests, 0, len(next))
	for _, r := range next {
		q.bytes -= int(r.n)
	}
	q.running += len(next)
	return next
}

// awaitBurst waits while the client's burst goes on. It unlocks q.mu meanwhile.
func (q *writeQueue) awaitBurst(pause func(time.Duration)) {
	gaps := 1
	if q.fastest >= slowFlush && q.running == 0 {
		gaps = slowGaps
	}
	for gaps > 0 && q.depth >= minBurst && len(q.requests) < min(q.depth, maxBatchWrites) {
		seen := len(q.requests)
		q.mu.Unlock()
		pause(burstGap)
		q.mu.Lock()
		if len(q.requests) == seen {
			gaps--
		}
	}
}

// noteBatch records how long a batch took, and how many writes the client has in flight.
func (q *writeQueue) noteBatch(took time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.depth = q.running + len(q.requests)
	q.fastest = min(took, q.fastest+slowFlush/8)
}

// batches reports whether r goes into a batch.
func (c *conn) batches(r *request) bool {
	return r.typ == cmdWrite && r.code == 0 && r.n > 0 && r.n <= inlineBytes && (r.off|uint64(r.n))%atoll.BlockSize == 0 &&
		c.inFlight.Load() <= int64(c.s.o.MaxRequests) && BatcherOf(c.opened) != nil
}

// runBatches writes batches for as long as one is due.
func (c *conn) runBatches() {
	var requests [maxBatchWrites]*request
	writes := make([]BlockWrite, 0, maxBatchWrites)
	for batch := c.writes.take(requests[:0]); len(batch) > 0; batch = c.writes.take(batch) {
		writes = writes[:0]
		for _, r := range batch {
			writes = append(writes, BlockWrite{r.bufs[0], int64(r.off)})
		}
		begun := time.Now()
		if done, err := c.opened.(Batcher).WriteBatch(c.ctx, writes); done || err != nil {
			c.writes.noteBatch(time.Since(begun))
			c.finishBatch(batch, err)
			continue
		}
		for _, r := range batch {
			c.wg.Go(func() {
				c.run(r)
				c.finish(r)
			})
		}
	}
}

// finishBatch sends the replies to writes that ended with err.
func (c *conn) finishBatch(batch []*request, err error) {
	mustWrite := false
	for _, r := range batch {
		c.conclude(r, err)
		mustWrite = c.out.add(r, true) || mustWrite
	}
	if mustWrite || c.out.due() {
		c.writeReplies()
	} else if !c.s.watching.Load() {
		c.wakeWatch() // Whoever is writing may leave a few replies behind.
	}
}
