package fs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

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
	counts sync.Mutex // held by the batch that changes how many users pages have
}

func openIndex(ctx context.Context, vol *volume.Volume, o Options, table int64) (*index, error) {
	po := &pebble.Options{
		Cache: o.Memory.blocks, Merger: merger(),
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
	return &index{Index: x}, nil
}

// get returns a copy of a value, ErrNotExist if there is none.
func (ix *index) get(k []byte) ([]byte, error) {
	var v []byte
	err := ix.view(k, func(b []byte) error { v = append(v, b...); return nil })
	return v, err
}

// view calls fn with a value that is valid during the call.
func (ix *index) view(k []byte, fn func([]byte) error) error {
	v, closer, err := ix.DB.Get(k)
	if errors.Is(err, pebble.ErrNotFound) {
		return ErrNotExist
	}
	if err != nil {
		return fmt.Errorf("read index: %w", err)
	}
	err = fn(v)
	return errors.Join(err, closer.Close())
}

// iter returns an iterator over [from, to).
func (ix *index) iter(from, to []byte) (*pebble.Iterator, error) {
	it, err := ix.DB.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, fmt.Errorf("scan index: %w", err)
	}
	return it, nil
}

// scan calls fn with all in [from, to) in order until it returns false. Keys and
// values are valid during the call.
func (ix *index) scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	it, err := ix.iter(from, to)
	if err != nil {
		return err
	}
	more := true
	for ok := it.First(); ok && more && err == nil; ok = it.Next() {
		more, err = fn(it.Key(), it.Value())
	}
	return errors.Join(err, it.Error(), it.Close())
}

// sync makes every commit before the call durable.
func (ix *index) sync() error {
	n := ix.done.Load()
	if ix.synced.Load() >= n {
		return ix.Err()
	}
	if err := ix.Sync(); err != nil {
		return err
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

	counting bool // it changes totals, in this round
	round    uint64
}

func (ix *index) batch() *batch { return &batch{ix: ix, b: ix.NewBatch()} }

// What goes wrong while a batch is filled is told by commit.
func (b *batch) set(k, v []byte)      { b.note(b.b.Set(k, v, nil)) }
func (b *batch) delete(k []byte)      { b.note(b.b.Delete(k, nil)) }
func (b *batch) drop(from, to []byte) { b.note(b.b.DeleteRange(from, to, nil)) }

func (b *batch) note(err error) {
	if err != nil && b.err == nil {
		b.err = err
	}
}

// cancel drops the batch.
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

// commit applies the batch. It is durable after the next sync.
func (b *batch) commit() error {
	defer b.end()
	if b.counts != nil {
		b.note(b.b.Apply(b.counts, nil))
	}
	err := b.err
	if err == nil {
		err = b.ix.Commit(b.b, false)
	}
	b.ix.done.Add(1)
	return errors.Join(err, b.b.Close())
}
