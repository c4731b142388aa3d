package db

import (
	"fmt"
	"io"
	"math"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Long strings come and go over many turns without being in memory whole, and are read and set
// at one moment all the same: a Reader has a snapshot, and the pieces of a Draft are litter,
// which the sweeper spares, until a key gets them.

// Reader reads a part of a long string as it was in one turn. It needs no turn, and its
// methods may be called concurrently.
type Reader struct {
	db  *DB
	row row

	mu       sync.Mutex
	snap     *pebble.Snapshot // nil when it is closed
	from, to int64
}

// Reader returns a reader of what Part would return, which must be closed. What it gives may be
// told to others when the turn's Mark is durable. It is nil where Part has to do: for what is
// no long string, in transactions, and in units that have changed something.
func (tx *Tx) Reader(key []byte, from, to int64) *Reader {
	w := tx.find(tx.space(String), key).row
	if !w.long() || tx.txn != nil || tx.wrote {
		return nil
	}
	if len(tx.dirty) > 0 {
		tx.apply(false)
	}
	if tx.db.Err() != nil {
		return nil
	}
	r := &Reader{db: tx.db, row: *w, snap: tx.db.index.NewSnapshot(), from: from, to: min(to, w.count)}
	tx.db.reading.Store(r, nil)
	return r
}

// Read implements io.Reader; io.EOF comes with the last bytes. It fails when the reader or the
// database was closed.
func (r *Reader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.snap == nil {
		return 0, fmt.Errorf("read a long string: %w", atoll.ErrClosed)
	}
	p = p[:min(int64(len(p)), max(r.to-r.from, 0))]
	clear(p)
	view := Tx{db: r.db, base: r.snap}
	view.readPieces(&r.row, p, r.from)
	if err := r.db.Err(); err != nil {
		return 0, err
	}
	if r.from += int64(len(p)); r.from >= r.to {
		return len(p), io.EOF
	}
	return len(p), nil
}

// Close lets go of the snapshot, after a Read that is under way. It may be called again.
func (r *Reader) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.snap == nil {
		return
	}
	if err := r.snap.Close(); err != nil {
		r.db.fail(fmt.Errorf("close a snapshot: %w", err))
	}
	r.snap = nil
	r.db.reading.Delete(r)
}

// Draft is the bytes of a long string that no key has yet. It ends with SetDraft or Close, and
// is lost when the database is closed or cleared. It is for single commands, not for transactions
// and Whole.
type Draft struct {
	db  *DB
	row row
}

// Draft begins an empty one.
func (tx *Tx) Draft() *Draft {
	return tx.draftOf(tx.newID(nil), String)
}

// draftOf makes the records under an id garbage that the sweeper spares.
func (tx *Tx) draftOf(id uint64, kind Kind) *Draft {
	d := &Draft{db: tx.db, row: row{kind: kind, id: id}}
	tx.db.drafts[id] = d
	tx.litter(id, kind, math.MaxInt32)
	return d
}

// Extend appends a copy of p to a draft. atoll.ErrBusy if that was lost.
func (tx *Tx) Extend(d *Draft, p []byte) error {
	if tx.db.drafts[d.row.id] != d {
		return fmt.Errorf("the database was closed or cleared while a long string was being received: %w", atoll.ErrBusy)
	}
	tx.writePieces(&d.row, p, d.row.count)
	d.row.count += int64(len(p))
	return nil
}

// SetDraft is Set with the bytes of a draft and then rest, more than 64 KiB in all. Errors are
// those of Extend, and leave the key as it was.
func (tx *Tx) SetDraft(key []byte, d *Draft, rest []byte, keep bool) error {
	if err := tx.Extend(d, rest); err != nil {
		return err
	}
	tx.atLeast(formatLong)
	tx.Set(key, Raw(nil), keep)
	w := tx.find(tx.space(String), key).row
	w.id, w.count = d.row.id, d.row.count
	tx.del(tx.blind(collection(nil, prefixGarbage, w.id)))
	delete(tx.db.drafts, w.id)
	return nil
}

// Close leaves a draft that no key has got to the sweeper. It waits for a turn.
func (d *Draft) Close() {
	tx := d.db.Enter()
	defer tx.Leave()
	if d.db.drafts[d.row.id] == d {
		delete(d.db.drafts, d.row.id)
		d.db.sweepBy(tx.now)
	}
}
