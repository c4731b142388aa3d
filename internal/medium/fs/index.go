package fs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// index is the database of a file system. Commits are unsynced and take effect in
// order; sync makes all before it durable, many callers at once.
type index struct {
	*pebblefs.Index
	done   atomic.Uint64 // commits
	synced atomic.Uint64 // commits that are durable
	totals totals
	bucket bucket
	names  nameCache
	sums   sums
	counts sync.Mutex // held by the batch that changes how many users pages have

	removed removedNames

	// steps counts the lookups, the records and tombstones that scans have stepped over, and the operands that were summed.
	steps atomic.Int64

	// loading is set while Open runs. What it commits needs no free space: it may stay in memory,
	// for the next Open would do it again.
	loading bool
	freed   func(pages int64, span run) // hears of the pages that a committed batch has freed

	// openedBelowMinimum says that Open must not write, because that would wait for replicas.
	openedBelowMinimum bool
}

// IndexSteps returns how many steps all reads of the index have taken. Unlike their time, that does not depend on the machine.
func (c *Client) IndexSteps() int64 { return c.f.index.steps.Load() }

func openIndex(ctx context.Context, vol *volume.Volume, o Options, table int64) (*index, error) {
	ix := &index{loading: true, totals: totals{fold: make(chan struct{}, 1)}, bucket: bucket{unsorted: make(chan struct{}, 1)}}
	po := &pebble.Options{
		Cache: o.Memory.index.Cache(), Merger: merger(ix.noteSum),
		MemTableSize: uint64(table), MemTableStopWritesThreshold: 4,
		L0CompactionThreshold: 2, L0StopWritesThreshold: 1000, LBaseMaxBytes: 64 << 20,
	}
	for i := range po.Levels {
		po.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	x, err := pebblefs.OpenIndex(ctx, vol, pebblefs.IndexOptions{Pebble: po, Log: o.Log})
	if err != nil {
		return nil, err
	}
	ix.Index, ix.openedBelowMinimum = x, x.WouldWait()
	return ix, nil
}

// get returns a copy of a value, ErrNotExist if there is none.
func (ix *index) get(k []byte) ([]byte, error) {
	var v []byte
	err := ix.view(k, func(b []byte) error { v = append(v, b...); return nil })
	return v, err
}

// confirm returns the outcome of a read that has just ended with err. What was read counts
// only if the file system has not failed meanwhile (F7).
func (ix *index) confirm(err error) error {
	if err != nil {
		return readError(err)
	}
	if err := ix.Err(); err != nil {
		return fmt.Errorf("the file system has failed and is being reopened: %v: %w", err, atoll.ErrUnavailable)
	}
	return nil
}

// view calls fn with a value that is valid during the call. It returns ErrNotExist only
// if the key is known to be absent.
func (ix *index) view(k []byte, fn func([]byte) error) error {
	ix.steps.Add(1)
	v, closer, err := ix.DB.Get(k)
	if errors.Is(err, pebble.ErrNotFound) {
		return cmp.Or(ix.confirm(nil), ErrNotExist)
	}
	if err != nil {
		return ix.confirm(fmt.Errorf("read index: %w", err))
	}
	if err = ix.confirm(nil); err == nil {
		err = fn(v)
	}
	return cmp.Or(readError(closer.Close()), err)
}

// iter returns an iterator over [from, to), which is to be ended with closeIter.
func (ix *index) iter(from, to []byte) (*pebble.Iterator, error) {
	it, err := ix.DB.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, readError(fmt.Errorf("scan index: %w", err))
	}
	return it, nil
}

// closeIter closes an iterator. Only if it returns nil was the end of the iteration that of the keys.
func (ix *index) closeIter(it *pebble.Iterator) error {
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return readError(fmt.Errorf("scan index: %w", err))
	}
	return ix.confirm(nil)
}

// scan calls fn with all in [from, to) in order until it returns false. Keys and
// values are valid during the call.
func (ix *index) scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	_, err := ix.scanCounting(from, to, fn)
	return err
}

// scanCounting is scan, and returns how many of its steps have led to no record.
func (ix *index) scanCounting(from, to []byte, fn func(k, v []byte) (bool, error)) (wasted int, err error) {
	return ix.scanBy((*pebble.Iterator).Next, from, to, fn)
}

// scanRewritten is scan for keys that are set again and again. Next would step over every value that a key has had
// since the last flush, and NextPrefix seeks past them.
func (ix *index) scanRewritten(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	_, err := ix.scanBy((*pebble.Iterator).NextPrefix, from, to, fn)
	return err
}

func (ix *index) scanBy(next func(*pebble.Iterator) bool, from, to []byte, fn func(k, v []byte) (bool, error)) (wasted int, err error) {
	it, err := ix.iter(from, to)
	if err != nil {
		return 0, err
	}
	for more := it.First(); more; more = more && err == nil && next(it) {
		v, verr := it.ValueAndErr()
		if verr != nil {
			break // the iterator keeps it
		}
		more, err = fn(it.Key(), v)
	}
	steps := it.Stats().ForwardStepCount
	ix.steps.Add(int64(steps[pebble.InternalIterCall]))
	return steps[pebble.InternalIterCall] - steps[pebble.InterfaceCall], cmp.Or(ix.closeIter(it), err)
}

// prepare makes the index writable before the first change. Without space for that it
// returns ErrNoSpace, or nil while loading, and the file system can still be read.
func (ix *index) prepare() error {
	if ix.loading && ix.openedBelowMinimum {
		return nil
	}
	err := ix.Prepare()
	if err == nil || ix.Err() != nil {
		return ix.confirm(nil)
	}
	if ix.loading {
		return nil
	}
	return admissionError(err)
}

// apply commits a batch of Pebble without sync.
func (ix *index) apply(b *pebble.Batch) error {
	defer ix.done.Add(1)
	if ix.loading || ix.WouldWait() {
		return ix.Stage(b)
	}
	return ix.Commit(b, false)
}

// sync makes every commit before the call durable.
func (ix *index) sync() error {
	n := ix.done.Load()
	if ix.synced.Load() >= n {
		return storageError(ix.Err())
	}
	if err := ix.prepare(); err != nil || !ix.Prepared() {
		return err
	}
	if err := ix.Sync(); err != nil {
		return storageError(err)
	}
	for {
		old := ix.synced.Load()
		if old >= n || ix.synced.CompareAndSwap(old, n) {
			return nil
		}
	}
}

// batch is changes that take effect together. After commit or cancel it must not be
// used.
type batch struct {
	ix     *index
	b      *pebble.Batch
	counts *pebble.Batch // of users of pages, for who reads what it has changed; or nil
	err    error
	names  []*nameRecord // These changes are for the name cache.

	freed     int64 // pages of the volume
	freedSpan run   // contains them
	deleted   int64 // bytes of the index, roughly

	counting bool // it changes totals, in this round
	round    uint64
}

func (ix *index) batch() *batch { return &batch{ix: ix, b: ix.NewBatch()} }

// What goes wrong while a batch is filled is told by commit.
func (b *batch) set(k, v []byte)      { b.note(b.b.Set(k, v, nil)); b.noteName(k, v) }
func (b *batch) delete(k []byte)      { b.note(b.b.Delete(k, nil)); b.noteName(k, nil) }
func (b *batch) drop(from, to []byte) { b.note(b.b.DeleteRange(from, to, nil)) }

// deleteEach is drop for frequent use, because Pebble sorts all range deletions of a memtable again after each. It
// deletes the committed records in the range, and returns their size.
func (b *batch) deleteEach(from, to []byte) (bytes int64) {
	err := b.ix.scan(from, to, func(k, v []byte) (bool, error) {
		b.delete(k)
		bytes += int64(len(k) + len(v))
		return true, nil
	})
	if err != nil { // A range deletion needs no read.
		b.drop(from, to)
	}
	return bytes
}

func (b *batch) note(err error) {
	if err != nil && b.err == nil {
		b.err = err
	}
}

// cancel drops a batch for which nothing has changed in memory.
func (b *batch) cancel() {
	b.end()
	b.note(b.b.Close())
}

// end lets others change how many users pages have, and totals be folded.
func (b *batch) end() {
	if b.counts != nil {
		b.note(b.counts.Close())
		b.ix.counts.Unlock()
	}
	if b.counting {
		b.ix.totals.rounds.exit(b.round)
	}
}

// commit applies the batch. It is durable after the next sync. Memory is changed while a batch
// is filled, so if this or anything noted before fails, the file system fails (F7).
func (b *batch) commit() error {
	defer b.end()
	ix := b.ix
	if b.counts != nil {
		b.note(b.b.Apply(b.counts, nil))
	}
	b.note(ix.Err())
	if b.err == nil {
		b.note(ix.saveEra())
	}
	if b.err == nil {
		ix.sums.commits.RLock()
		b.note(ix.apply(b.b))
		ix.sums.commits.RUnlock()
	}
	b.note(b.b.Close())
	if b.err != nil {
		ix.Fail(b.err)
		return storageError(b.err)
	}
	ix.names.apply(b.names)
	ix.Deleted(b.deleted)
	if b.freed > 0 {
		ix.freed(b.freed, b.freedSpan)
	}
	return nil
}
