package resp

import (
	"bytes"
	"context"
	"sync"

	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

const (
	// A batch is full with so many bytes or items.
	batchBytes = 2 * rdb.PartSize
	batchItems = 2048
	// batches is the number of batches: one is filled while another is stored.
	batches = 2
	// loaderMemory covers the batches, their records in the database, and the reader's buffers.
	loaderMemory = 6 << 20
	// unsyncedBytes is how much is stored before the loader waits for the disks.
	unsyncedBytes = 4 << 20
)

// loader stores the keys of a snapshot that bulkLoader leaves, in batches and in a goroutine of its own. So parsing and
// storing overlap, and the database is never locked during a wait for input.
type loader struct {
	filling    *batch
	full, free chan *batch
	failed     chan struct{} // failed is closed when err is set.
	err        error
	worker     sync.WaitGroup

	// The worker goroutine owns these fields.
	db       *db.DB
	builder  builder
	expiry   int64 // expiry belongs to the key that is being built.
	unsynced int64
}

// batch holds items with copies of their bytes.
type batch struct {
	items   []rdb.Item
	offsets []int64
	arena   []byte
	bytes   int64
}

func newLoader(ctx context.Context, d *db.DB) *loader {
	l := &loader{db: d, builder: builder{split: d.Split()}, filling: &batch{},
		full: make(chan *batch, batches), free: make(chan *batch, batches), failed: make(chan struct{})}
	for range batches - 1 {
		l.free <- &batch{}
	}
	l.worker.Go(func() {
		for b := range l.full {
			l.err = l.store(ctx, b)
			if l.err != nil {
				close(l.failed)
				return
			}
			clear(b.items)
			*b = batch{items: b.items[:0], offsets: b.offsets[:0], arena: b.arena[:0]}
			l.free <- b
		}
	})
	return l
}

func (b *batch) keep(p []byte) []byte {
	b.arena = append(b.arena, p...)
	return b.arena[len(b.arena)-len(p):]
}

func (b *batch) add(it rdb.Item, offset int64) {
	b.items, b.offsets, b.bytes = append(b.items, it), append(b.offsets, offset), b.bytes+itemBytes(&it)
}

// add takes a copy of an item that ends at an offset.
func (l *loader) add(it *rdb.Item, offset int64) error {
	b, kept := l.filling, *it
	kept.Name, kept.Value, kept.Fields = b.keep(it.Name), b.keep(it.Value), nil
	if it.Fields != nil {
		kept.Fields = make([][]byte, len(it.Fields))
		for i, p := range it.Fields {
			kept.Fields[i] = b.keep(p)
		}
	}
	b.add(kept, offset)
	if b.bytes < batchBytes && len(b.items) < batchItems {
		return nil
	}
	return l.pass()
}

// addLarge stores an item without a copy, and waits for that.
func (l *loader) addLarge(it *rdb.Item, offset int64) error {
	l.filling.add(*it, offset)
	for range batches { // This waits until the item's batch has come back.
		if err := l.pass(); err != nil {
			return err
		}
	}
	return nil
}

// pass gives the batch that is being filled to the worker, and waits for another.
func (l *loader) pass() error {
	l.full <- l.filling
	select {
	case l.filling = <-l.free:
		return nil
	case <-l.failed:
		return l.err
	}
}

// close stores what is left if the snapshot is complete, and returns the worker's error.
func (l *loader) close(complete bool) error {
	if complete {
		l.full <- l.filling
	}
	close(l.full)
	l.worker.Wait()
	return l.err
}

func (l *loader) store(ctx context.Context, b *batch) error {
	if len(b.items) == 0 {
		return nil
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, syncLimit)
	defer cancel()
	l.unsynced += b.bytes
	mark, err := l.db.Load(ctx, l.unsynced, func(tx *db.Tx) error {
		l.builder.resetHandles()
		for i := range b.items {
			if err := l.storeItem(tx, &b.items[i]); err != nil {
				return &rdb.Error{Offset: b.offsets[i], Key: bytes.Clone(l.builder.key), Err: err}
			}
		}
		return nil
	})
	if err != nil || l.unsynced < unsyncedBytes {
		return err
	}
	l.unsynced = 0
	return l.db.Sync(ctx, mark)
}

func (l *loader) storeItem(tx *db.Tx, it *rdb.Item) error {
	b := &l.builder
	switch it.Kind {
	case rdb.Key:
		b.begin(it.Name, kindOf(it.Type))
		l.expiry = it.Time
		if tx.Exists(db.None, b.key) {
			return errKeyTwice
		}
	case rdb.EndKey:
		if l.expiry != 0 {
			tx.Expire(b.kind, b.key, l.expiry)
		}
	default:
		return b.add(tx, it)
	}
	return nil
}
