package db

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// DB is an open database, or an open version of one. All methods may be called by
// many goroutines.
type DB struct {
	log    *slog.Logger
	index  *pebblefs.Index
	vol    *volume.Volume // that it lies in, nil for none
	memory *Memory

	giveTable func() // gives the memory of memtables back

	split   bool
	version bool // read-only
	clock   func() int64

	noPacking bool // Tests set it to get the small collections of the levels before 4.

	pointDeletes int64 // This is Options.MaxPointDeletes or its default.
	maxUnitBytes int   // This is Options.MaxUnitBytes or its default.

	turn sync.Mutex // held by whoever uses the fields below
	tx   Tx         // of the turns, with its cache of records
	txns map[*Txn]struct{}
	// changed says when elements were last changed, while transactions are open.
	changed map[string]uint64
	noted   int               // its bytes, about
	ranks   map[string]*ranks // by the beginning of the records' keys
	blocks  int               // of all ranks, about
	shaped  uint64            // the sequence number of the last creation or end of a key
	sweepAt int64             // when the sweeper wants to run next, in ms
	feeds   []*Feed
	drafts  map[uint64]*Draft // by id
	// ignorant asks the sweeper to learn which records there are.
	ignorant bool
	census   census
	pending  pendingIndexes

	bulkLoads int // that have finished

	longTurn atomic.Bool  // TryEnter has waited in vain since the last turn began.
	spins    atomic.Int64 // This counts the waits of TryEnter.

	lastCommit  atomic.Int64              // The last commit has waited so many nanoseconds for the disks.
	commitBegan atomic.Pointer[time.Time] // It is nil unless a commit waits for the disks now.

	failure atomic.Pointer[error]
	durable atomic.Uint64 // the last batch that is on all copies
	groups  struct {
		sync.Mutex
		busy chan struct{} // closed when the batch under way is durable; nil if there is none
	}
	closed  atomic.Bool
	full    atomic.Bool
	settled atomic.Bool // it was closed in good order: what was said until then counts
	quit    chan struct{}
	kick    chan struct{} // tells the sweeper that it is wanted earlier
	sweeper sync.WaitGroup
	readers sync.WaitGroup // of the index, who do not have the turn
	reading sync.Map       // the open *Reader, as keys

	replaying atomic.Bool  // changed in a turn
	source    atomic.Value // The string of Source is changed in a turn too.

	unconfirmed func() (from, to time.Time, found bool)
	passedOver  bool // The last sweep has left unconfirmed expiries. The turn guards this field.
}

// Mark says how much of a database has to be durable.
type Mark uint64

// void is the mark of a turn that came after the end: nothing of it counts.
const void = ^Mark(0)

const (
	// queueRecords is the size from which Pebble takes long to enter a batch.
	queueRecords = 64
	// maxQueuedBytes keeps large changes in the turn, so that the next do not add to their memory.
	maxQueuedBytes = 1 << 20
	// queueStall is the time after which a queued batch counts as stalled.
	queueStall = 20 * time.Millisecond
)

// Enter waits for the turn: until Leave, the caller is alone on the database. It
// must be short, and wait for nothing.
func (db *DB) Enter() *Tx {
	db.index.AwaitQueued() // A turn that met the batch would keep others waiting.
	db.turn.Lock()
	return db.entered(false)
}

// TryEnter is Enter for those who cannot wait long: it returns nil when the turn is
// not free for about a millisecond, as while a version is taken, or when the index has stalled.
// Only the first caller waits for a long turn. Walks in the new turn never wait for a stalled index.
func (db *DB) TryEnter() *Tx {
	if db.index.QueuedFor() > queueStall || !db.turn.TryLock() && !db.spinForTurn() {
		return nil
	}
	return db.entered(true)
}

// spinForTurn reports whether it has got the turn.
func (db *DB) spinForTurn() bool {
	if db.longTurn.Load() {
		return false
	}
	db.spins.Add(1)
	const maxTries = 20000 // A simulated clock stands still while a goroutine spins.
	for begun, tries := time.Now(), 0; time.Since(begun) < time.Millisecond && tries < maxTries; tries++ {
		runtime.Gosched()
		if db.turn.TryLock() {
			return true
		}
	}
	db.longTurn.Store(true)
	return false
}

// entered begins a turn whose lock is held. After a panic it ends the turn, because the caller has no Tx to do that with.
func (db *DB) entered(impatient bool) (begun *Tx) {
	if db.longTurn.Load() {
		db.longTurn.Store(false)
	}
	tx := &db.tx
	defer func() {
		if begun == nil {
			tx.Spoil()
			tx.Leave()
		}
	}()
	tx.now, tx.impatient = db.clock(), impatient
	tx.Unit()
	return tx
}

// Unit says that what follows is another command: a crash may part it from what
// was before.
func (tx *Tx) Unit() {
	if len(tx.wear.due) > 0 && !tx.tentative {
		tx.rewriteWorn()
	}
	tx.wrote, tx.drawn, tx.removedFields = false, 0, 0
	tx.cold = max(tx.cold-1, 0)
	if tx.txn == nil && !tx.tentative {
		tx.usage = usage{}
		tx.claimed.Release()
	}
	tx.Next()
}

// Next says that another command of the same unit follows.
func (tx *Tx) Next() { tx.told, tx.usage.gathered = Event{}, 0 }

// Leave ends the turn. What was learned in it may be told to others, and changes
// acknowledged, when Sync has returned nil for the Mark.
func (tx *Tx) Leave() Mark {
	mark := tx.Mark()
	if len(tx.dirty) == 0 {
		tx.admitted = 0
	}
	tx.closeIdle()
	tx.forget()
	tx.claimed.Release()
	tx.scheduler, tx.lowerLimit = nil, 0
	tx.db.turn.Unlock()
	return mark
}

// Mark returns what Leave would return now. Sync may have to wait for the turn to end.
func (tx *Tx) Mark() Mark {
	switch {
	case tx.db.settled.Load():
		return void
	case tx.pending():
		return Mark(tx.applied) + 1
	}
	return Mark(tx.applied)
}

// pending reports whether there are changes that no synced batch has yet. The removal of
// expired keys is not worth the first write to the index, for which there may be no space.
func (tx *Tx) pending() bool {
	return (len(tx.dirty) > 0 || tx.unsynced) && (tx.asked || tx.db.index.Prepared())
}

// Durable reports whether everything up to the mark is durable
// and may be told now.
func (db *DB) Durable(m Mark) bool {
	if uint64(m) > db.durable.Load() {
		return false
	}
	return db.settled.Load() || db.failure.Load() == nil && (db.vol == nil || db.vol.Serves())
}

// Sync makes everything up to the mark durable on all copies. After an error it
// is unknown what of it will be found later, and the database has failed. When
// the context ends first, the changes stay and may become durable. Nil also says that
// this process may answer for the database, be it from memory (medium.Medium.Serving).
func (db *DB) Sync(ctx context.Context, m Mark) error {
	for uint64(m) > db.durable.Load() {
		if err := db.Err(); err != nil {
			if uint64(m) <= db.durable.Load() {
				break // Close was quicker
			}
			return err
		}
		g := &db.groups
		g.Lock()
		if busy := g.busy; busy != nil {
			g.Unlock()
			select {
			case <-busy:
			case <-ctx.Done():
				return fmt.Errorf("wait for a batch: %w", context.Cause(ctx))
			}
			continue
		}
		if uint64(m) <= db.durable.Load() {
			g.Unlock()
			break
		}
		g.busy = make(chan struct{})
		g.Unlock()
		db.commit()
		g.Lock()
		close(g.busy)
		g.busy = nil
		g.Unlock()
	}
	if db.settled.Load() {
		return nil
	}
	if err := db.Err(); err != nil || db.vol == nil {
		return err
	}
	if err := db.vol.Serving(ctx); err != nil && !db.settled.Load() {
		return err
	}
	return nil
}

// commit writes what all turns have changed and waits until it is durable.
func (db *DB) commit() {
	db.turn.Lock()
	if db.failure.Load() != nil {
		db.turn.Unlock()
		return
	}
	b, apply := db.tx.enqueue()
	number := db.tx.applied
	db.tx.forget()
	db.turn.Unlock()
	if b == nil || apply != nil && !db.applied(apply()) {
		return
	}
	if err := db.written(b); err != nil {
		db.fail(fmt.Errorf("write a batch: %w", err))
		return
	}
	db.reached(number)
}

// enqueue is apply with sync. For a batch of many records it also returns a function that the caller must
// call after the turn, so that the next turns run while Pebble enters those records.
func (tx *Tx) enqueue() (b *pebble.Batch, apply func() error) {
	worthwhile := len(tx.dirty) >= queueRecords && tx.size-tx.appliedSize <= maxQueuedBytes
	if !worthwhile || tx.cleared || len(tx.removed) > 0 || tx.db.index.MayStall() {
		return tx.apply(true), nil
	}
	if tx.writes == nil {
		tx.writes = &writes{}
	}
	tx.queuedAfter = tx.writes.now
	if b = tx.build(true); b == nil {
		return nil, nil
	}
	return b, tx.db.index.Enqueue(b)
}

// reached notes that all batches up to number are durable.
func (db *DB) reached(number uint64) {
	for {
		have := db.durable.Load()
		if number <= have || db.failure.Load() != nil || db.durable.CompareAndSwap(have, number) {
			return
		}
	}
}

// Err returns why the database has failed, or nil. A failed one answers nothing
// any more and has to be closed and opened again.
func (db *DB) Err() error {
	if e := db.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// fail ends the use of the database: memory and index may differ now.
func (db *DB) fail(err error) {
	if errors.Is(err, pebble.ErrClosed) {
		err = atoll.ErrClosed
	}
	if errors.Is(err, atoll.ErrNoSpace) { // which tells callers that nothing has changed
		err = errors.New(err.Error())
	}
	err = fmt.Errorf("database failed: %w", err)
	if db.failure.CompareAndSwap(nil, &err) && !db.closed.Load() && !errors.Is(err, atoll.ErrClosed) {
		db.log.Error("database failed; it must be reopened", "err", err)
	}
}

// Update runs fn alone on the database and returns when its changes, and all that
// it saw, are durable on all copies. They are there wholly or not at all, also
// after a crash; when fn returns an error, not at all.
func (db *DB) Update(ctx context.Context, fn func(*Tx) error) error {
	if db.version {
		return fmt.Errorf("change a version: %w", atoll.ErrReadOnly)
	}
	if err := db.Prepare(); err != nil {
		return err
	}
	return db.run(ctx, func(tx *Tx) error {
		if db.Replaying() {
			return ErrReplaying
		}
		return tx.Whole(func() error { return fn(tx) })
	})
}

// View runs fn alone on the database, to read. It returns when everything that fn
// can have seen is durable.
func (db *DB) View(ctx context.Context, fn func(*Tx) error) error { return db.run(ctx, fn) }

func (db *DB) run(ctx context.Context, fn func(*Tx) error) error {
	if err := db.Err(); err != nil {
		return err
	}
	mark, err := db.inTurn(fn)
	if serr := db.Sync(ctx, mark); serr != nil {
		return serr
	}
	return err
}

// inTurn runs fn in a turn, which ends even if fn panics.
func (db *DB) inTurn(fn func(*Tx) error) (m Mark, err error) {
	tx := db.Enter()
	defer func() { m = tx.Leave() }()
	return 0, tx.call(fn)
}

// call runs fn. Once the database has failed, its records read as missing: then neither
// fn's result nor a panic that follows from them counts, only the failure.
func (tx *Tx) call(fn func(*Tx) error) (err error) {
	defer func() {
		if failure := tx.db.Err(); failure != nil {
			_ = recover()
			err = failure
		}
	}()
	return fn(tx)
}

// Split reports whether each kind has keys of its own.
func (db *DB) Split() bool { return db.split }

// ReadOnly reports whether this is a version.
func (db *DB) ReadOnly() bool { return db.version }

// Seq returns the number of the last change.
func (tx *Tx) Seq() uint64 { return tx.counters.seq }

// OwnSeq returns the number of the change that is being made, which is higher than those of
// all before. In a transaction it is another at Commit.
func (tx *Tx) OwnSeq() uint64 { return tx.seq() }

// Now returns the time at which the turn began, in ms since 1970; of a version,
// the time when it was taken. Expiry is judged by it.
func (tx *Tx) Now() int64 { return tx.now }

// Keys returns how many keys there are of a kind, or with None of all. Expired
// ones that nobody has looked at count until they are swept, within a second.
func (tx *Tx) Keys(kind Kind) int64 {
	if tx.txn != nil {
		tx.txn.scanned = true
	}
	if kind != None {
		return tx.counters.keys[kind]
	}
	var n int64
	for _, k := range tx.counters.keys {
		n += k
	}
	return n
}

func wallClock() int64 { return time.Now().UnixMilli() }
