package pebblefs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// deferral is the state of an FS that keeps all changes in memory until Prepare (P5).
type deferral struct {
	on atomic.Bool // Once off, deferral never turns on again.
	// sem is held whole by Prepare, and shared by writes while on is set.
	sem      *semaphore.Weighted
	attempts atomic.Uint64 // attempts counts the failed attempts to prepare.
	err      error         // err is the error of the last such attempt.
}

// allWriters is the weight of deferral.sem.
const allWriters = 1 << 20

// hold takes a share of the semaphore. Whoever it waits for has a deadline.
func (d *deferral) hold(n int64) { _ = d.sem.Acquire(context.Background(), n) }

// retained holds whole blocks of a file that are in memory only.
type retained struct {
	first uint64
	data  []byte
}

func (r retained) end() uint64 { return r.first + uint64(len(r.data)/atoll.BlockSize) }

// inMemory reports whether changes stay in memory: before Prepare, and after a failure.
func (fs *FS) inMemory() bool { return fs.deferral.on.Load() || fs.Err() != nil }

// retain keeps a piece readable that is not in the volume. fs.mu is held.
func (ino *inode) retain(p *piece) {
	r := retained{p.first, slices.Clone(p.buf.Bytes())}
	ino.retained = slices.DeleteFunc(ino.retained, func(o retained) bool { return r.first <= o.first && o.end() <= r.end() })
	ino.retained = append(ino.retained, r)
}

// retainedBytes returns how much Prepare has to write.
func (fs *FS) retainedBytes() (n int64) {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	for _, ino := range fs.mu.tree.byID {
		for _, r := range ino.retained {
			n += int64(len(r.data))
		}
	}
	return n
}

// Prepared reports whether syncs reach the volume: always, unless the FS was opened
// with Options.Deferred and Prepare has not succeeded yet.
func (fs *FS) Prepared() bool { return !fs.deferral.on.Load() }

// Prepare makes all that was synced since a deferred Open durable, in one atomic step.
// After ErrNoSpace the FS is unchanged and Prepare may be called again; any other error
// stops it. Concurrent callers share one attempt.
func (fs *FS) Prepare() error {
	d := &fs.deferral
	if !d.on.Load() {
		return fs.Err()
	}
	attempts := d.attempts.Load()
	d.hold(allWriters)
	defer d.sem.Release(allWriters)
	if err := fs.Err(); err != nil || !d.on.Load() {
		return err
	}
	if d.attempts.Load() != attempts {
		return d.err
	}
	err := fs.writeRetained()
	if err == nil {
		d.on.Store(false)
		return nil
	}
	d.err = fmt.Errorf("prepare index for writing: %w", err)
	d.attempts.Add(1)
	if !errors.Is(err, atoll.ErrNoSpace) {
		fs.failure.set(d.err)
	}
	return d.err
}

// writeRetained writes the data of all files, and then the table that refers to them.
func (fs *FS) writeRetained() error {
	if err := fs.awaitSpaceForRetained(); err != nil {
		return err
	}
	var files []*inode
	fs.mu.RLock()
	for _, f := range fs.mu.tree.files() {
		if len(f.ino.retained) > 0 {
			files = append(files, f.ino)
		}
	}
	fs.mu.RUnlock()
	var g errgroup.Group
	g.SetLimit(cap(fs.slots))
	for _, ino := range files {
		g.Go(func() error { return fs.writeFile(ino) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	ctx, cancel := fs.wait()
	defer cancel()
	if err := acquire(ctx, fs.log); err != nil {
		return err
	}
	defer func() { <-fs.log }()
	return fs.writeTable(ctx)
}

// awaitSpaceForRetained refuses a long replayed log that cannot be written whole. A part of it
// would stay in the reserve, which all media need for their flushes and deletions.
func (fs *FS) awaitSpaceForRetained() error {
	n := fs.retainedBytes()
	if n <= replayed {
		return nil
	}
	ctx, cancel := fs.wait()
	defer cancel()
	return fs.vol.AwaitReserve(ctx, n)
}

// writeFile moves the retained blocks of a file to the volume, oldest first.
func (fs *FS) writeFile(ino *inode) error {
	for len(ino.retained) > 0 { // Only writers change the list, and Prepare excludes them.
		r := ino.retained[0]
		runs, err := fs.place(ino, r.first, len(r.data)/atoll.BlockSize, ino.hot)
		if err != nil {
			return err
		}
		ctx, cancel := fs.wait()
		err = fs.writeRuns(ctx, nil, r.data, runs, ino.hot)
		cancel()
		if err != nil {
			return err
		}
		fs.mu.Lock()
		ino.retained = slices.Delete(ino.retained, 0, 1)
		fs.mu.Unlock()
	}
	return nil
}
