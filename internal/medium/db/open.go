package db

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/atoll"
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
	// Older keeps long strings whole, for servers of an older release that may open it too.
	Older bool
	// Memory is shared by the databases of a process; nil gives this one its own.
	Memory *Memory
	// Clock returns ms since 1970; nil is the machine's.
	Clock func() int64
	Log   *slog.Logger
}

// store is what the index lies on. It hides errors of writing from Pebble, which
// would end the process: what was written counts if Err is nil afterwards.
type store interface {
	Err() error
	Abort()
	Close(ctx context.Context) error
}

// Open opens the database in a volume that is in writethrough mode, or makes one if
// the volume is empty. Close it before the volume.
func Open(ctx context.Context, vol *volume.Volume, o Options) (*DB, error) {
	fs, err := pebblefs.Open(ctx, vol, pebblefs.Options{Log: o.Log})
	if err != nil {
		return nil, err
	}
	db, err := open(fs, fs, o)
	if err != nil {
		return nil, errors.Join(err, fs.Close(ctx))
	}
	db.vol = vol
	return db, nil
}

// written waits until a batch is durable, and gives its memory back.
func (db *DB) written(b *pebble.Batch) error {
	err := errors.Join(b.SyncWait(), b.Close())
	if err == nil && db.store != nil {
		err = db.store.Err()
	}
	return err
}

const indexDir = "index"

// OpenMemory opens a new database that is gone when it is closed.
func OpenMemory(o Options) (*DB, error) { return open(vfs.NewMem(), nil, o) }

// OpenFS opens the database on any file system. The caller closes that after it.
func OpenFS(fs vfs.FS, o Options) (*DB, error) { return open(fs, nil, o) }

// open opens the database on a file system.
func open(fs vfs.FS, on store, o Options) (*DB, error) {
	db := &DB{log: o.Log, store: on, memory: o.Memory, version: o.Version, older: o.Older, clock: o.Clock,
		txns: make(map[*Txn]struct{}), changed: make(map[string]uint64), ranks: make(map[string]*ranks),
		drafts: make(map[uint64]*Draft), quit: make(chan struct{}), kick: make(chan struct{}, 1), sweepAt: never}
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
	index, err := pebblefs.OpenStore(indexDir, db.indexOptions(fs))
	if err != nil {
		return nil, fmt.Errorf("open index: %w", err)
	}
	db.index = index
	db.tx = Tx{db: db, base: index, recs: make(map[string]*rec), shelf: newShelf(db.memory)}
	if err := db.load(o); err != nil {
		return nil, errors.Join(err, index.Close())
	}
	db.memory.join(db)
	if !db.version {
		db.sweeper.Go(db.sweepLoop)
		db.kick <- struct{}{}
	}
	return db, nil
}

func (db *DB) indexOptions(fs vfs.FS) *pebble.Options {
	o := &pebble.Options{
		FS:                          fs,
		Cache:                       db.memory.blocks,
		MemTableSize:                uint64(max(db.memory.tables*8/int(8+db.memory.users.Load()), 256<<10)),
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       8,
		L0CompactionFileThreshold:   32, // keys that come in order would leave 500, all to be merged with the first others
		L0StopWritesThreshold:       24,
		ReadOnly:                    db.version,
		ErrorIfNotExists:            db.version,
		FormatMajorVersion:          pebble.FormatNewest,
		Logger:                      indexLog{db},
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
		return db.index.Set([]byte{prefixFormat}, format, pebble.Sync)
	}
	if len(format) != len(formatMagic)+2 || !bytes.HasPrefix(format, []byte(formatMagic)) {
		return fmt.Errorf("not a database: %w", atoll.ErrCorrupt)
	}
	version := format[len(formatMagic)]
	if version < formatVersion || version > formatLong {
		return fmt.Errorf("database of format %d, this program knows %d to %d: %w", version, formatVersion, formatLong, atoll.ErrVersion)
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
	close(db.quit)
	db.sweeper.Wait()
	if !db.version && db.Err() == nil {
		pebblefs.Shorten(ctx, db.index)
	}
	err := db.settle(ctx)
	return errors.Join(err, db.release(ctx))
}

// settle makes all turns durable that there were, and the last.
func (db *DB) settle(ctx context.Context) error {
	tx := db.Enter()
	defer db.turn.Unlock()
	if tx.applied > db.durable.Load() {
		tx.unsynced = true // when a later batch is durable, that one is
	}
	if b := tx.apply(true); b != nil {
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
		select {
		case f.C <- struct{}{}:
		default:
		}
	}
	return nil
}

// Abort closes the database without writing, because another owner may have it.
func (db *DB) Abort() {
	db.fail(atoll.ErrFenced)
	if db.store != nil {
		db.store.Abort()
	}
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
	err := db.index.Close()
	if db.store != nil {
		err = errors.Join(err, db.store.Close(ctx))
	}
	return err
}

// Freeze makes everything acknowledged so far durable and runs fn while nothing
// changes: a version taken in it has exactly that, and judges expiry by this moment.
func (db *DB) Freeze(ctx context.Context, fn func(context.Context) error) error {
	if err := db.Err(); err != nil {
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

// indexLog gives Pebble's messages to the log; what it calls fatal ends the
// database, not the process.
type indexLog struct{ db *DB }

// Infof is for what Pebble does in the background.
func (l indexLog) Infof(format string, args ...any) {}

// Errorf is for what it will try again.
func (l indexLog) Errorf(format string, args ...any) {
	if l.db.failure.Load() == nil {
		l.db.log.Warn("index reported a fault", "err", fmt.Sprintf(format, args...))
	}
}

// Fatalf is for what it cannot go on after.
func (l indexLog) Fatalf(format string, args ...any) { l.db.fail(fmt.Errorf(format, args...)) }
