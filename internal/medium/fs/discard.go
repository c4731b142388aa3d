package fs

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/base/retry"
)

// Deleted data becomes free space in three steps: the reaper deletes a file when nobody holds it, its batch
// marks the pages as freed, and the discarder has the volume drop them (F3).

// discardRuns is how many freed runs are discarded together.
const discardRuns = 16384

// reaper deletes inodes without a name when nobody uses them any more.
type reaper struct {
	kick     chan struct{}
	unlinked atomic.Int64 // unlinked is when a file with data last lost its name while it was held.
	running  sync.Mutex   // running is held while listed inodes are deleted.

	mu   sync.Mutex
	list []uint64
}

func (r *reaper) init() { r.kick = make(chan struct{}, 1) }

func (r *reaper) add(inos ...uint64) {
	r.mu.Lock()
	r.list = append(r.list, inos...)
	r.mu.Unlock()
	select {
	case r.kick <- struct{}{}:
	default:
	}
}

func (f *FS) reap() {
	for f.Err() == nil {
		select {
		case <-f.ctx.Done():
			return
		case <-f.reaper.kick:
		}
		if err := f.reapAll(); err != nil && f.ctx.Err() == nil {
			f.log.Warn("space of deleted files not freed; retrying", "err", err)
			_ = retry.Sleep(f.ctx, f.opts.WriteDelay)
		}
	}
}

// reapAll deletes the queued inodes. After an error the rest stays queued.
func (f *FS) reapAll() error {
	r := &f.reaper
	r.running.Lock()
	defer r.running.Unlock()
	r.mu.Lock()
	list := r.list
	r.list = nil
	r.mu.Unlock()
	for i, ino := range list {
		if err := f.reapOne(ino); err != nil {
			r.add(list[i:]...)
			return err
		}
	}
	return nil
}

func (f *FS) reapOne(ino uint64) error {
	in, err := f.get(ino)
	if err == ErrStale {
		return nil
	}
	if err != nil {
		return err
	}
	in.mu.Lock()
	defer f.release(in)
	if in.dead {
		return nil
	}
	in.told = counted{} // An inode without a name is not counted.
	b := f.index.batch()
	b.note(f.destroy(in, b))
	return b.commit()
}

// reapUnlinked gives the kernel time to let go of files that were unlinked a moment ago, and
// deletes them. It reports whether there were any. So a write just after rm finds their space.
func (f *FS) reapUnlinked(ctx context.Context) bool {
	wait := time.Until(time.Unix(0, f.reaper.unlinked.Load()).Add(forgetWait))
	if wait <= 0 {
		return false
	}
	if retry.Sleep(ctx, min(wait, forgetWait)) != nil {
		return false
	}
	return f.reapAll() == nil // After a failure, the reaper retries and logs the error.
}

// dropOrphans deletes the inodes that had no name when the file system stopped, unless a session may hold
// them. temps lists the inodes that may still be linked.
func (f *FS) dropOrphans(temps []uint64) error {
	err := f.eachOrphan(func(ino uint64) error {
		_, temp := slices.BinarySearch(temps, ino)
		err := f.keepOrphan(ino, temp || len(f.recoveries.list) > 0) // A kernel knows which inodes it may link.
		if err == ErrStale {
			// Earlier releases deleted the inode here and left its orphan record.
			b, k := f.index.batch(), key1(keyOrphan, ino)
			b.delete(k.one())
			return b.commit()
		}
		if err == nil && !f.held(ino) {
			f.reaper.list = append(f.reaper.list, ino)
		}
		return err
	})
	if err != nil {
		return err
	}
	return f.reapAll()
}

// eachOrphan calls fn with the inodes that have no name, in ascending order.
func (f *FS) eachOrphan(fn func(ino uint64) error) error {
	return f.index.scan([]byte{keyOrphan}, []byte{keyOrphan + 1}, func(k, _ []byte) (bool, error) {
		return true, fn(beUint64(k[1:]))
	})
}

// free records in b that pages are no longer used. They are reused once b is durable and the volume has
// discarded them.
func (a *allocator) free(b *batch, r run) {
	a.put(b, keyFreed, r)
	b.freed, b.freedSpan = b.freed+r.n, b.freedSpan.span(r)
}

// span returns the shortest run that contains two, of which either may be empty.
func (r run) span(other run) run {
	if r.n == 0 || other.n == 0 {
		return cmp.Or(r, other)
	}
	at := min(r.at, other.at)
	return run{at, max(r.end(), other.end()) - at}
}

// freedSpan contains the runs that were freed since the discarder last scanned. Outside it are only tombstones.
type freedSpan struct {
	mu sync.Mutex
	run
}

func (s *freedSpan) add(r run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run = s.span(r)
}

func (s *freedSpan) take() (r run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, s.run = s.run, run{}
	return r
}

// noteFreed counts the pages that a batch has freed. It comes after the commit, so the
// discarder finds in the index all that it finds counted.
func (a *allocator) noteFreed(pages int64, span run) {
	a.freedSpan.add(span)
	n := a.freed.Add(pages)
	a.f.claim.SetFreeing(n * pageSize)
	if n > holdPages {
		a.wake()
	}
}

// countFreed counts the pages that were freed and not discarded when the file system ended.
func (a *allocator) countFreed() error {
	pages := int64(0)
	err := a.f.index.scan([]byte{keyFreed}, []byte{keyFreed + 1}, func(_, v []byte) (bool, error) {
		n, err := decodeCount(v)
		pages += n
		return true, err
	})
	a.noteFreed(pages, run{dataStart, math.MaxInt64 - dataStart})
	a.wake()
	return err
}

// wake signals the discarder to run immediately.
func (a *allocator) wake() {
	select {
	case a.kick <- struct{}{}:
	default:
	}
}

// discarder discards what was freed, and keeps totals up to date.
func (f *FS) discarder() {
	tick := time.NewTicker(f.opts.WriteDelay)
	defer tick.Stop()
	for f.Err() == nil {
		select {
		case <-f.ctx.Done():
			return
		case <-tick.C:
			f.expireSessions(time.Now())
			if err := f.fold(f.ctx); err != nil && f.ctx.Err() == nil {
				f.log.Warn("directory totals not updated; retrying", "err", err)
			}
		case <-f.room.kick:
		}
		if err := f.discardFreed(f.ctx); err != nil && f.ctx.Err() == nil {
			f.log.Warn("freed pages not discarded; retrying", "err", err)
		}
	}
}

// discardFreed discards all pages that were freed before the call.
func (f *FS) discardFreed(ctx context.Context) error {
	a := &f.room
	select {
	case a.discarding <- struct{}{}:
		defer func() { <-a.discarding }()
	case <-ctx.Done():
		return ctx.Err()
	}
	pages := a.freed.Load()
	if pages == 0 {
		return nil
	}
	span := a.freedSpan.take()
	for from := span.at; from != 0; {
		var err error
		if from, err = f.discard(ctx, from, span.end()); err != nil {
			a.freedSpan.add(span)
			return err
		}
	}
	f.purse.stale.Store(true)
	f.claim.SetFreeing(a.freed.Add(-pages) * pageSize)
	return nil
}

// discard discards a batch of freed runs that start in [from, to), and marks them as free. It returns the page
// to continue at, or 0 at the end.
func (f *FS) discard(ctx context.Context, from, to int64) (next int64, err error) {
	keys, next, err := f.runs(keyFreed, from, to)
	if err != nil || len(keys) == 0 {
		return 0, err
	}
	// The scan may have seen a batch that is not counted as done yet, which sync would skip.
	f.index.done.Add(1)
	if err := cmp.Or(f.index.prepare(), f.index.sync()); err != nil {
		return 0, err
	}
	if err := f.epochs.wait(ctx); err != nil { // This waits for earlier reads and writes.
		return 0, err
	}
	joined := make([]run, 0, len(keys))
	for _, r := range keys {
		if n := len(joined); n > 0 && joined[n-1].end() == r.at {
			joined[n-1].n += r.n
		} else {
			joined = append(joined, r)
		}
	}
	var g errgroup.Group // The group cancels nothing, because a cancelled discard might take effect later.
	g.SetLimit(8)
	for _, r := range joined {
		g.Go(func() error { return f.vol.Discard(ctx, r.at*pageSize, r.n*pageSize, false) })
	}
	if err := g.Wait(); err != nil {
		return 0, storageError(err)
	}
	b := f.index.batch()
	for _, r := range keys {
		k := key1(keyFreed, uint64(r.at))
		b.delete(k.one())
	}
	for _, r := range joined {
		f.room.put(b, keyFree, r)
	}
	return next, b.commit()
}

// runs returns up to discardRuns runs of a kind that start in [from, to), and where there may be more, 0
// at the end.
func (f *FS) runs(kind byte, from, to int64) (list []run, next int64, err error) {
	start, end := key1(kind, uint64(from)), key1(kind, uint64(to))
	err = f.index.scan(start.one(), end.one(), func(k, v []byte) (bool, error) {
		n, err := decodeCount(v)
		list = append(list, run{int64(beUint64(k[1:])), n})
		return len(list) < discardRuns, err
	})
	if len(list) == discardRuns && list[len(list)-1].end() < to {
		next = list[len(list)-1].end()
	}
	return list, next, err
}

// mapped counts the pages of a run that the volume holds.
func (f *FS) mapped(ctx context.Context, r run) (pages int64, err error) {
	err = f.vol.Extents(ctx, r.at*pageSize, r.n*pageSize, func(n int64, hole bool) bool {
		if !hole {
			pages += n / pageSize
		}
		return true
	})
	return pages, readError(err)
}

// discardLeaked discards free pages that the volume still holds, and returns their number.
func (f *FS) discardLeaked(ctx context.Context) (leaked int64, err error) {
	for from := int64(dataStart); from != 0; {
		var list []run
		if list, from, err = f.runs(keyFree, from, math.MaxInt64); err != nil {
			return leaked, err
		}
		for _, r := range list {
			progress.From(ctx).Add(progress.Records, 1)
			n, err := f.mapped(ctx, r)
			if err == nil && n > 0 { // The usual cause is that a file has been given the pages since.
				n, err = f.discardIfFree(ctx, r.at)
			}
			leaked += n
			if err != nil {
				return leaked, err
			}
		}
	}
	return leaked, nil
}

// discardIfFree discards the free run that begins at a page, if there is one, and returns how
// many pages of it the volume held. The allocator gives out nothing meanwhile.
func (f *FS) discardIfFree(ctx context.Context, at int64) (pages int64, err error) {
	f.room.mu.Lock()
	defer f.room.mu.Unlock()
	r, k := run{at: at}, key1(keyFree, uint64(at))
	err = f.index.view(k.one(), func(v []byte) (err error) {
		r.n, err = decodeCount(v)
		return err
	})
	if err == ErrNotExist {
		return 0, nil
	}
	if err == nil {
		pages, err = f.mapped(ctx, r)
	}
	if err != nil || pages == 0 {
		return 0, err
	}
	return pages, storageError(f.vol.Discard(ctx, r.at*pageSize, r.n*pageSize, false))
}
