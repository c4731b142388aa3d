package pebblefs

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Pages that a commit refers to can share an entry of the volume's log with that commit, so that one wait makes both
// durable. Only writes to the write-ahead log need to respect them (P7): Pebble syncs that log before it flushes the
// same commits to a table.

// MaxPiggyback bounds the bytes of the pages that wait for an index's log. They fit into one entry of the smallest
// segment. The bound also limits what they take of the last reserve if the disks fill up meanwhile.
const MaxPiggyback = 256 << 10

// piggyback holds the pages that must not become durable after the next write to the log.
type piggyback struct {
	turn chan struct{} // Only the holder of its token writes or drops runs.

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
	if fs == nil || fs.inMemory() || fs.isSqueezed() {
		return false
	}
	return fs.vol.TakesRuns() && fs.vol.MapCached(runs) && !fs.vol.BelowMinimum() && fs.vol.HasSpace(2*MaxPiggyback) && fs.piggyback.add(runs)
}

func (p *piggyback) add(runs []volume.Run) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	bytes := p.bytes
	for _, r := range runs {
		bytes += len(r.Data)
	}
	if bytes > MaxPiggyback {
		return false
	}
	for _, r := range runs {
		r.Buf.Retain()
	}
	p.runs, p.bytes = append(p.runs, runs...), bytes
	return true
}

// waiting returns the runs, oldest first. Only the holder of the turn may use their buffers.
func (p *piggyback) waiting() []volume.Run {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.runs)
}

func (p *piggyback) empty() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.runs) == 0
}

// drop releases the n oldest runs. The caller has the turn.
func (p *piggyback) drop(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.runs[:n] {
		p.bytes -= len(r.Data)
		r.Buf.Release()
	}
	p.runs = slices.Delete(p.runs, 0, n)
}

// close releases what a stopped index has not written. Whoever it waits for has a deadline.
func (p *piggyback) close() {
	p.turn <- struct{}{}
	p.drop(len(p.waiting()))
	<-p.turn
}

// writeLog is write for a part of a write-ahead log.
func (fs *FS) writeLog(ctx context.Context, buf *host.Buffer, p []byte, off int64) error {
	if !fs.piggyback.empty() {
		if done, err := fs.writePiggyback(ctx, volume.Run{Buf: buf, Data: p, Off: off}); done || err != nil {
			return err
		}
	}
	return fs.write(ctx, buf, p, off)
}

// writePiggyback makes the waiting pages durable, and reports whether the part of the log has become so with them.
func (fs *FS) writePiggyback(ctx context.Context, log volume.Run) (done bool, err error) {
	p := &fs.piggyback
	if err := acquire(ctx, p.turn); err != nil {
		return false, err
	}
	defer func() { <-p.turn }()
	runs := p.waiting()
	if err := fs.Err(); err != nil || len(runs) == 0 {
		return false, err
	}
	// WriteRuns would not do, because it may split the list, and then writes the log first.
	done, err = fs.vol.TryWriteRuns(ctx, append(slices.Clone(runs), log))
	if done = done && err == nil; !done { // The pages go first, and the index stops only if this attempt fails too.
		fs.squeezeOn(err)
		err = fs.withReserve(ctx, func(ctx context.Context) error { return fs.vol.WriteRuns(ctx, runs) })
	}
	if err != nil {
		return false, fmt.Errorf("write the pages of a commit: %w", err)
	}
	p.drop(len(runs))
	return done, fs.Err()
}
