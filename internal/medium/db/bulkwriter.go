package db

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// tableWriters is how many tables are under way, so that one is built while others are synced.
const tableWriters = 3

// bulkWriter turns the runs of a bulk load into tables of the index, in goroutines of its own.
type bulkWriter struct {
	db   *DB
	ctx  context.Context // ctx ends with the first error.
	fail context.CancelCauseFunc

	runs    chan *run
	written chan *run // written returns the runs whose memory is free again.
	slots   chan struct{}
	sorter  sync.WaitGroup
	tables  sync.WaitGroup
	endRuns func()

	names nameLog // The sorter owns names until it ends.
}

func newBulkWriter(ctx context.Context, db *DB) *bulkWriter {
	w := &bulkWriter{db: db, runs: make(chan *run), slots: make(chan struct{}, tableWriters)}
	w.written = make(chan *run, maxBulkMemory/pageBytes) // Each run has a page, so no send blocks.
	w.ctx, w.fail = context.WithCancelCause(ctx)
	w.names = nameLog{index: db.index, admit: func(n int64) error { return db.Admit(w.ctx, n) }}
	w.endRuns = sync.OnceFunc(func() { close(w.runs) })
	w.sorter.Go(func() {
		for r := range w.runs {
			w.onIndex(func() error { return w.write(r) })
		}
	})
	return w
}

// onIndex runs fn while the index stays open, unless the load has failed. An error from fn fails the load.
func (w *bulkWriter) onIndex(fn func() error) {
	if w.ctx.Err() != nil {
		return
	}
	if err := w.db.whileOpen(fn); err != nil {
		w.fail(err)
	}
}

// whileOpen runs fn, which uses the index without a turn. Close waits for it.
func (db *DB) whileOpen(fn func() error) error {
	tx := db.Enter()
	err := db.Err()
	if err == nil {
		db.readers.Add(1)
		defer db.readers.Done()
	}
	tx.Leave()
	if err != nil {
		return err
	}
	return fn()
}

// write sorts a run, logs the names that other runs must not have, and starts its tables.
func (w *bulkWriter) write(r *run) error {
	var users atomic.Int32
	users.Store(1)
	release := func() {
		if users.Add(-1) == 0 {
			w.written <- r
		}
	}
	defer release()
	for _, list := range []int{rowList, nameList} { // The elements are sorted already.
		if entry, found := r.sort(r.lists[list], 1); found {
			return &DuplicateError{Key: shortName(r.key(entry)[2:]), Position: r.position(entry)}
		}
	}
	if entry, found := r.sort(r.lists[expiryList], 1); found { // The key's other row is in an earlier run.
		return &DuplicateError{Key: shortName(r.key(entry)[10:]), Position: r.position(entry)}
	}
	for _, entries := range r.lists[:nameList] {
		for len(entries) > 0 {
			n, size := r.nextTable(entries)
			users.Add(1)
			if err := w.startTable(r, entries[:n], size, release); err != nil {
				return err
			}
			entries = entries[n:]
		}
	}
	return w.logNames(r)
}

// startTable waits for a writer slot and for disk space, then writes a table in the background.
func (w *bulkWriter) startTable(r *run, entries []uint64, size int64, release func()) error {
	w.slots <- struct{}{}
	if err := w.db.Admit(w.ctx, size); err != nil {
		<-w.slots
		return err
	}
	unclaim := w.db.index.ClaimSpace(size)
	w.tables.Go(func() {
		defer func() { <-w.slots }()
		defer unclaim()
		w.onIndex(func() error { return w.writeTable(r, entries, release) })
	})
	return nil
}

// nextTable returns how many of the entries make a table, and the size of their records.
func (r *run) nextTable(entries []uint64) (n int, size int64) {
	for ; n < len(entries) && size < tableBytes; n++ {
		key, value := r.record(entries[n])
		size += int64(len(key) + len(value) + recordHead)
	}
	return n, size
}

// writeTable ingests records. It calls release as soon as it needs little memory for them.
func (w *bulkWriter) writeTable(r *run, entries []uint64, release func()) error {
	t, err := w.db.index.NewTable()
	if err != nil {
		return err
	}
	if err := fillTable(t, r, entries); err != nil {
		t.Discard()
		return err
	}
	if r.hasLarge {
		defer release()
	} else {
		release()
	}
	return t.Ingest(w.ctx)
}

func fillTable(t *pebblefs.Table, r *run, entries []uint64) error {
	for _, entry := range entries {
		if err := t.Set(r.record(entry)); err != nil {
			return err
		}
	}
	return nil
}

func (w *bulkWriter) logNames(r *run) error {
	lists := [][]uint64{r.lists[nameList]}
	if !w.db.split {
		lists = append(lists, r.lists[rowList])
	}
	if r.split != nil {
		lists = append(lists, r.lists[elementList][r.splitFrom:])
		w.names.collections = append(w.names.collections, r.split)
	}
	for _, entries := range lists {
		if err := w.names.add(r, entries); err != nil {
			return err
		}
	}
	return nil
}

// finish waits for all tables, and looks for duplicates among the runs within the given memory.
func (w *bulkWriter) finish(memory int64) error {
	w.endRuns()
	w.sorter.Wait()
	w.onIndex(func() error { return w.names.check(w.ctx, w.db.Err, memory) })
	w.onIndex(w.names.remove)
	w.tables.Wait()
	return context.Cause(w.ctx)
}

func (w *bulkWriter) close() {
	w.fail(atoll.ErrClosed)
	w.endRuns()
	w.sorter.Wait()
	w.tables.Wait()
	_ = w.db.whileOpen(w.names.remove) // Only a failed load still has the file, and it is rolled back.
}
