package pebblefs

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A commit may point to pages in the same volume, which must not become durable after it (P7). Instead of writing the
// pages and then the commit, the caller can queue them here. The next write of Pebble's write-ahead log (WAL) takes all
// queued pages along in one atomic write to the volume, so one wait makes both durable. For example:
//
//  1. Two fsyncs queue the pages A and B, commit their extents, and sync the index.
//  2. Pebble writes both commits to its WAL, which calls writeLog.
//  3. writeLog writes A, B and that part of the WAL together, and empties the queue.
//
// If the volume cannot take them together, writeLog writes the pages first and the WAL afterwards. Pebble's other files
// need no such care, since it syncs the WAL before it flushes the same commits to a table. Package fs has the caller's
// side, in fsync.go.

// MaxPiggyback bounds the bytes of the queued pages, so that they fit into one write to the smallest segment. The bound
// also limits what they take of the last reserve if the disks fill up meanwhile.
const MaxPiggyback = 256 << 10

// pageQueue holds the pages that wait for the next write of the WAL.
type pageQueue struct {
	writing chan struct{} // This lock is held while runs are written or dropped. Adding runs does not need it.

	mu    sync.Mutex
	runs  []volume.Run // Each holds a reference to its buffer, and stays until it is durable.
	bytes int
}

// Piggyback takes pages beyond DataStart, and makes them durable no later than any batch that is committed afterwards.
// The caller commits one and syncs it. Until that sync returns, the volume may or may not have the pages, and nobody may
// write or discard them. If they cannot be written, the index stops.
//
// So Piggyback returns false, and takes nothing, if there is a sign that a write could fail or wait, or if the pages are
// too many.
func (x *Index) Piggyback(runs []volume.Run) bool {
	fs := x.fs
	if fs == nil || fs.inMemory() || fs.isSqueezed() { // The WAL is not written now, or has just run out of space.
		return false
	}
	writable := fs.vol.TakesRuns() && fs.vol.MapCached(runs) && !fs.vol.BelowMinimum() && fs.vol.HasSpace(2*MaxPiggyback)
	return writable && fs.piggyback.add(runs)
}

// add queues all runs, or none if they would exceed MaxPiggyback.
func (q *pageQueue) add(runs []volume.Run) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	bytes := q.bytes
	for _, r := range runs {
		bytes += len(r.Data)
	}
	if bytes > MaxPiggyback {
		return false
	}
	for _, r := range runs {
		r.Buf.Retain()
	}
	q.runs, q.bytes = append(q.runs, runs...), bytes
	return true
}

// waiting returns the runs, oldest first. Their buffers are valid only while the caller holds q.writing.
func (q *pageQueue) waiting() []volume.Run {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.runs)
}

func (q *pageQueue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.runs) == 0
}

// drop releases the n oldest runs. The caller holds q.writing.
func (q *pageQueue) drop(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range q.runs[:n] {
		q.bytes -= len(r.Data)
		r.Buf.Release()
	}
	q.runs = slices.Delete(q.runs, 0, n)
}

// close releases what a stopped index has not written. A write that it waits for has a deadline.
func (q *pageQueue) close() {
	q.writing <- struct{}{}
	q.drop(len(q.waiting()))
	<-q.writing
}

// writeLog is write for a part of the WAL.
func (fs *FS) writeLog(ctx context.Context, buf *host.Buffer, p []byte, off int64) error {
	if !fs.piggyback.empty() {
		if done, err := fs.writePiggyback(ctx, volume.Run{Buf: buf, Data: p, Off: off}); done || err != nil {
			return err
		}
	}
	return fs.write(ctx, buf, p, off)
}

// writePiggyback makes the queued pages durable, and reports whether the part of the WAL has become so with them.
func (fs *FS) writePiggyback(ctx context.Context, log volume.Run) (done bool, err error) {
	q := &fs.piggyback
	if err := acquire(ctx, q.writing); err != nil {
		return false, err
	}
	defer func() { <-q.writing }()
	runs := q.waiting()
	if err := fs.Err(); err != nil || len(runs) == 0 {
		return false, err
	}
	// WriteRuns would not do, because it may split the list, and then writes the WAL first.
	done, err = fs.vol.TryWriteRuns(ctx, append(slices.Clone(runs), log))
	if done = done && err == nil; !done { // The pages go first, and the index stops only if this attempt fails too.
		fs.squeezeOn(err)
		err = fs.withReserve(ctx, func(ctx context.Context) error { return fs.vol.WriteRuns(ctx, runs) })
	}
	if err != nil {
		return false, fmt.Errorf("write the pages of a commit: %w", err)
	}
	q.drop(len(runs))
	return done, fs.Err()
}
