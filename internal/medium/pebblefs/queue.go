package pebblefs

import (
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Entering a long batch into the memtable takes as long as building it. Enqueue lets a user fix the batch's
// place under its own lock, and apply it outside. The methods that depend on the batch wait for it.

// queuedBatch is a batch that Pebble does not show yet.
type queuedBatch struct {
	since time.Time
	done  chan struct{}
}

// MayStall reports whether a batch could have to wait for a flush or a compaction. It must not be queued then,
// because readers would wait with it.
func (x *Index) MayStall() bool { return x.upkeep.stall.Load() != nil || x.upkeep.flushing.Load() }

// Enqueue orders a batch before all later reads and writes, and returns the function that applies it, as Apply does.
// That function must be called once, and before the next Enqueue. Only DB.Get can miss the batch meanwhile.
func (x *Index) Enqueue(b *pebble.Batch) (apply func() error) {
	q := &queuedBatch{since: time.Now(), done: make(chan struct{})}
	atoll.Assert(x.queued.Swap(q) == nil, "a batch is queued already")
	return func() error {
		defer close(q.done)
		defer x.queued.Store(nil)
		return x.applyAndLog(b)
	}
}

// QueuedFor returns how long a batch has been queued, or 0 if none is.
func (x *Index) QueuedFor() time.Duration {
	if q := x.queued.Load(); q != nil {
		return time.Since(q.since)
	}
	return 0
}

// AwaitQueued waits until a batch that is queued has been applied. Abort ends a stall of that batch.
func (x *Index) AwaitQueued() {
	if q := x.queued.Load(); q != nil {
		<-q.done
	}
}

// Get is that of Pebble, after AwaitQueued.
func (x *Index) Get(key []byte) ([]byte, io.Closer, error) {
	x.AwaitQueued()
	return x.DB.Get(key)
}

// NewIter is that of Pebble, after AwaitQueued.
func (x *Index) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	x.AwaitQueued()
	return x.DB.NewIter(o)
}

// NewSnapshot is that of Pebble, after AwaitQueued.
func (x *Index) NewSnapshot() *pebble.Snapshot {
	x.AwaitQueued()
	return x.DB.NewSnapshot()
}
