package db

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Options are how a database is opened.
type Options struct {
	// Split makes a new database have keys of their own for each kind. An existing
	// one stays as it is.
	Split bool
	// Version opens a version, to read. Time stands still in it.
	Version bool
	// Source is the first value of DB.Source.
	Source string
	// Memory is shared by the databases of a process; nil gives this one its own.
	Memory *Memory
	// MaxPointDeletes is how many elements of a range are deleted one by one; 0 is the default.
	MaxPointDeletes int64
	// MaxUnitBytes is the memory that a unit may take before it fails with ErrMemory; 0 leaves it to Memory.
	MaxUnitBytes int
	// Clock returns ms since 1970; nil is the machine's.
	Clock func() int64
	// Unconfirmed is clock.Reading.Unconfirmed. Keys that expire at those times are hidden, but not removed. It may be nil.
	Unconfirmed func() (from, to time.Time, found bool)
	Log         *slog.Logger
}

// Open opens the database in a volume that is in writethrough mode, or makes one if
// the volume is empty. It writes nothing, and so needs no free space. Close the database
// before the volume.
func Open(ctx context.Context, vol *volume.Volume, o Options) (*DB, error) {
	return open(ctx, vol, o, func(o pebblefs.IndexOptions) (*pebblefs.Index, error) { return pebblefs.OpenIndex(ctx, vol, o) })
}

// written waits until a batch is durable, and gives its memory back.
func (db *DB) written(b *pebble.Batch) error {
	begun := time.Now()
	db.commitBegan.Store(&begun)
	err := db.index.Wait(b)
	db.lastCommit.Store(int64(time.Since(begun)))
	db.commitBegan.Store(nil)
	return errors.Join(err, b.Close())
}

// OpenMemory opens a new database that is gone when it is closed.
func OpenMemory(o Options) (*DB, error) { return OpenFS(vfs.NewMem(), o) }

// OpenFS opens the database on any file system. The caller closes that after it.
func OpenFS(fs vfs.FS, o Options) (*DB, error) {
	return open(context.Background(), nil, o, func(o pebblefs.IndexOptions) (*pebblefs.Index, error) { return pebblefs.OpenIndexOn(fs, o) })
}

// open opens the database in an index, which lies in vol unless that is nil.
func open(ctx context.Context, vol *volume.Volume, o Options, openIndex func(pebblefs.IndexOptions) (*pebblefs.Index, error)) (*DB, error) {
	db := &DB{log: o.Log, vol: vol, memory: o.Memory, version: o.Version,
		clock: o.Clock, unconfirmed: o.Unconfirmed, txns: make(map[*Txn]struct{}), changed: make(map[string]uint64), ranks: make(map[string]*ranks),
		drafts: make(map[uint64]*Draft), quit: make(chan struct{}), kick: make(chan struct{}, 1), sweepAt: never}
	db.source.Store(o.Source)
	db.replaying.Store(o.Source != "")
	if db.log == nil {
		db.log = slog.New(slog.DiscardHandler)
	}
	if db.clock == nil {
		db.clock = wallClock
	}
	if db.memory == nil {
		db.memory = NewMemory(96 << 20)
		defer db.memory.Close() // the index keeps a reference
	}
	db.pointDeletes, db.maxUnitBytes = cmp.Or(o.MaxPointDeletes, sweepPoints), cmp.Or(o.MaxUnitBytes, int(db.memory.commands.Ceiling()))
	table := db.memory.index.MinMemtable() // for what is read from a version's log
	db.giveTable = func() {}
	if !db.version {
		table, db.giveTable = db.memory.index.TakeMemtable(1)
	}
	index, err := openIndex(pebblefs.IndexOptions{Pebble: db.indexOptions(table), Failed: db.fail, Log: db.log})
	if err != nil {
		db.giveTable()
		return nil, err
	}
	db.index = index
	db.tx = Tx{db: db, base: index, recs: make(map[string]*rec), shelf: newShelf(db.memory), gaps: gaps{of: map[string][]gap{}}}
	if !db.version {
		db.tx.wear.of = map[uint64]waste{}
	}
	if err := db.load(o); err != nil {
		db.giveTable()
		return nil, errors.Join(err, index.Close(ctx))
	}
	db.memory.join(db)
	if !db.version {
		db.sweeper.Go(db.sweepLoop)
		db.kick <- struct{}{}
	}
	return db, nil
}

func (db *DB) indexOptions(table int64) *pebble.Options {
	o := &pebble.Options{
		Cache:                       db.memory.index.Cache(),
		Cleaner:                     pebble.DeleteCleaner{}, // Flushed logs stay. After a restart on a full disk, their space lets a compaction run.
		MemTableSize:                uint64(table),
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       8,
		L0CompactionFileThreshold:   32, // keys that come in order would leave 500, all to be merged with the first others
		L0StopWritesThreshold:       24,
		ReadOnly:                    db.version,
		ErrorIfNotExists:            db.version,
		FormatMajorVersion:          pebble.FormatNewest,
	}
	for i := range o.Levels {
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
		o.Levels[i].BlockSize = 4 << 10
	}
	return o
}

// load reads the format and the counters, and writes them for a new database.
func (db *DB) load(o Options) error {
	format := db.tx.fetch([]byte{prefixFormat})
	if err := db.Err(); err != nil {
		return err
	}
	if format == nil {
		if db.version {
			db.split = o.Split // taken before the first write
			return nil
		}
		space := byte(0)
		if o.Split {
			space = 1
		}
		db.split = o.Split
		db.tx.shelf.known.all = true // there is nothing
		db.tx.counters.format = formatVersion
		format = append([]byte(formatMagic), formatVersion, space)
		b := db.index.NewBatch()
		defer b.Close()
		if err := b.Set([]byte{prefixFormat}, format, nil); err != nil {
			return err
		}
		if db.vol == nil {
			return db.index.Commit(b, true)
		}
		return db.index.Stage(b) // durable with the first change
	}
	if len(format) != len(formatMagic)+2 || !bytes.HasPrefix(format, []byte(formatMagic)) {
		return fmt.Errorf("not a database: %w", atoll.ErrCorrupt)
	}
	version := format[len(formatMagic)]
	if version < formatVersion || version > formatPacked {
		return fmt.Errorf("database of format %d, this program knows %d to %d: %w", version, formatVersion, formatPacked, atoll.ErrVersion)
	}
	db.split = format[len(formatMagic)+1] == 1
	if c := db.tx.fetch([]byte{prefixCounters}); c != nil {
		var err error
		if db.tx.counters, err = decodeCounters(c); err != nil {
			return err
		}
	}
	db.tx.counters.format = version
	if db.version {
		taken := db.tx.counters.time
		db.clock = func() int64 { return taken }
	}
	return db.Err()
}

// Close writes what is left and closes the database. Transactions are rolled back.
// What was done in turns before can still be synced, as Sync and Durable tell; a turn
// that comes later finds that Err is ErrClosed, and nothing of it counts.
func (db *DB) Close(ctx context.Context) error {
	if !db.closed.CompareAndSwap(false, true) {
		return nil
	}
	defer context.AfterFunc(ctx, db.index.Abort)()
	close(db.quit)
	db.sweeper.Wait()
	if db.Err() == nil {
		db.index.Shorten(ctx)
	}
	err := db.settle(ctx)
	return errors.Join(err, db.release(ctx))
}

// settle makes all turns durable that there were, and the last.
func (db *DB) settle(ctx context.Context) error {
	tx := db.Enter()
	defer db.turn.Unlock()
	if tx.applied > db.durable.Load() {
		tx.unsynced, tx.asked = true, true // when a later batch is durable, that one is
	}
	var b *pebble.Batch
	if tx.pending() {
		b = tx.apply(true)
	}
	if b != nil {
		if err := db.written(b); err != nil {
			db.fail(fmt.Errorf("write a batch: %w", err))
		} else {
			db.reached(tx.applied)
		}
	}
	tx.forget()
	err := db.Err()
	if err == nil && db.vol != nil {
		err = db.vol.Serving(ctx) // so nobody else had it when any of the turns was
	}
	if err != nil {
		return err
	}
	db.settled.Store(true)
	db.fail(atoll.ErrClosed)
	for _, f := range db.feeds { // whoever waits for changes is to look elsewhere
		f.wake()
	}
	return nil
}

// Abort closes the database without writing, because another owner may have it.
func (db *DB) Abort() {
	db.fail(atoll.ErrFenced)
	db.index.Abort()
	if !db.closed.CompareAndSwap(false, true) {
		return
	}
	close(db.quit)
	db.sweeper.Wait()
	if err := db.release(context.Background()); err != nil {
		db.log.Debug("aborted database closed", "err", err)
	}
}

// release ends all use and closes the index and what it is on.
func (db *DB) release(ctx context.Context) error {
	db.turn.Lock()
	open := slices.Collect(maps.Keys(db.txns)) // there will be no new ones
	db.turn.Unlock()
	for _, t := range open {
		t.finish(ErrTxDone)
	}
	db.fail(atoll.ErrClosed) // for whoever still calls
	db.turn.Lock()
	db.memory.leave(db)
	db.tx.shelf.clear()
	db.turn.Unlock()
	for r := range db.reading.Range {
		r.(*Reader).Close()
	}
	db.readers.Wait() // none begins any more, but one may wait for the turn
	db.turn.Lock()
	defer db.turn.Unlock()
	defer db.giveTable()
	return db.index.Close(ctx)
}

// Freeze makes everything acknowledged so far durable and runs fn while nothing
// changes: a version taken in it has exactly that, and judges expiry by this moment.
func (db *DB) Freeze(ctx context.Context, fn func(context.Context) error) error {
	if err := db.Prepare(); err != nil {
		return err
	}
	tx := db.Enter()
	defer tx.Leave()
	tx.unsynced = true // the time is to be written in any case
	b := tx.apply(true)
	if b == nil {
		return db.Err()
	}
	if err := db.written(b); err != nil {
		db.fail(fmt.Errorf("write a batch: %w", err))
		return db.Err()
	}
	db.reached(tx.applied)
	return fn(ctx)
}
