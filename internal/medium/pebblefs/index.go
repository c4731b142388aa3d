package pebblefs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/volume"
)

const indexDir = "index"

// Index is a Pebble store in a volume. Read with the methods of pebble.DB, write
// with Commit or Apply. Its methods may be called concurrently, but none after Close
// has begun.
type Index struct {
	*pebble.DB
	fs        *FS // nil on another file system
	readOnly  bool
	failure   *failure
	scheduler scheduler
	upkeep    upkeep
	unsynced  atomic.Bool // Commit has applied a batch without sync
	queued    atomic.Pointer[queuedBatch]

	options   *pebble.Options // of the store
	tempFiles atomic.Int64    // ever made
}

// IndexOptions are the settings of OpenIndex.
type IndexOptions struct {
	// Pebble has the comparer, merger, sizes and caches; nil for defaults. File
	// system, logger and listener are set here. It is not changed.
	Pebble *pebble.Options
	// Failed, if not nil, is called with what Err will return. It must not block.
	Failed func(error)
	Log    *slog.Logger
}

// OpenIndex opens the index of a volume, or makes it in a new one. It writes nothing: see
// Prepare. On a read-only volume, as of a version, the index can only be read; one that was
// made before there was an index is ErrNotExist. Close the index before the volume.
func OpenIndex(ctx context.Context, vol *volume.Volume, o IndexOptions) (*Index, error) {
	fs, err := Open(ctx, vol, Options{Deferred: true, Failed: o.Failed, Log: o.Log})
	if err != nil {
		return nil, err
	}
	if vol.ReadOnly() {
		if list, err := fs.List(indexDir); err != nil || len(list) == 0 {
			return nil, joined(fmt.Errorf("open index: the version has none: %w", atoll.ErrNotExist), fs.Close(ctx))
		}
	}
	x := &Index{fs: fs, readOnly: vol.ReadOnly(), failure: fs.failure}
	x.scheduler.memory = vol.Memory().Share(budget.Compactions)
	if err := x.open(fs, o); err != nil {
		return nil, joined(err, fs.Close(ctx))
	}
	return x, nil
}

// OpenIndexOn opens an index on any file system, whose writes must not fail. It is
// read-only if o.Pebble says so.
func OpenIndexOn(fs vfs.FS, o IndexOptions) (*Index, error) {
	x := &Index{readOnly: o.Pebble != nil && o.Pebble.ReadOnly, failure: newFailure(o.Log, o.Failed)}
	if err := x.open(fs, o); err != nil {
		return nil, err
	}
	return x, nil
}

func (x *Index) open(fs vfs.FS, o IndexOptions) error {
	var po pebble.Options
	if o.Pebble != nil {
		po = *o.Pebble
	}
	po.FS, po.ReadOnly = fs, x.readOnly
	x.options = &po
	x.upkeep.init()
	if err := x.openStore(&po); err != nil {
		x.upkeep.stop()
		x.upkeep.closing()
		return fmt.Errorf("open index: %w", err)
	}
	if !x.readOnly {
		x.startUpkeep()
	}
	return nil
}

// joined returns the first error; the others say why, if they are there.
func joined(err error, more ...error) error {
	for _, m := range more {
		if m != nil {
			err = fmt.Errorf("%w: %w", err, m)
		}
	}
	return err
}

// Err returns why the index stopped, nil while it works. It has to be closed and
// opened again then.
func (x *Index) Err() error { return x.failure.err() }

// Fail stops the index for a reason that its user has found.
func (x *Index) Fail(err error) { x.failure.set(err) }

// Prepared reports whether Prepare has nothing to do.
func (x *Index) Prepared() bool { return x.fs == nil || x.fs.Prepared() }

// LackedSpace reports whether Prepare has failed for lack of space, and not succeeded since.
func (x *Index) LackedSpace() bool { return !x.Prepared() && x.fs.deferral.attempts.Load() > 0 }

// WouldWait reports whether Prepare would wait for the minimum of replicas.
func (x *Index) WouldWait() bool { return !x.Prepared() && x.fs.vol.BelowMinimum() }

// Prepare writes what opening the index has left in memory. The first commit does so too,
// but stops the index if it cannot. After ErrNoSpace from Prepare the index can still be
// read, and Prepare may be called again: so call it before an operation changes anything.
func (x *Index) Prepare() error {
	if x.Prepared() {
		return x.Err()
	}
	defer x.upkeep.wake()
	return x.fs.Prepare()
}

// mustPrepare is Prepare for changes that cannot be taken back.
func (x *Index) mustPrepare() error {
	x.failure.set(x.Prepare())
	return x.Err()
}

// Raise keeps older programs from opening the index: see FS.Raise.
func (x *Index) Raise(ctx context.Context) error { return x.fs.Raise(ctx) }

// Commit applies a batch. With sync it and all batches before it are durable on
// return; without, the next synced one or Sync makes them so. After an error the
// index has stopped, and whether the batch is in it only the next open knows.
func (x *Index) Commit(b *pebble.Batch, sync bool) error {
	if err := x.mustPrepare(); err != nil {
		return err
	}
	if !sync && !x.unsynced.Load() {
		x.unsynced.Store(true)
	}
	return x.apply(b, &pebble.WriteOptions{Sync: sync})
}

// Stage is Commit without sync that does not prepare the index. Close may lose the batch.
func (x *Index) Stage(b *pebble.Batch) error { return x.apply(b, pebble.NoSync) }

// Apply is the first half of Commit with sync: the batch can be read when it returns.
// Unless it fails, Wait must follow. Calls of Apply may overlap earlier waits.
func (x *Index) Apply(b *pebble.Batch) error {
	x.AwaitQueued()
	if err := x.throttle(); err != nil {
		return err
	}
	return x.applyAndLog(b)
}

func (x *Index) applyAndLog(b *pebble.Batch) error {
	if err := x.Err(); err != nil {
		return err
	}
	x.wrote(b.Len())
	x.claimLog(b)
	err := x.stopOn(x.DB.ApplyNoSyncWait(b, pebble.Sync))
	if err != nil {
		x.releaseLog(b)
	}
	return err
}

// Wait returns nil when a batch that was given to Apply is durable.
func (x *Index) Wait(b *pebble.Batch) error {
	err := x.stopOn(b.SyncWait())
	if x.releaseLog(b); err != nil {
		return err
	}
	return x.mustPrepare()
}

func (x *Index) apply(b *pebble.Batch, o *pebble.WriteOptions) error {
	x.AwaitQueued()
	if err := x.throttle(); err != nil {
		return err
	}
	x.wrote(b.Len())
	if err := x.stopOn(x.DB.Apply(b, o)); err != nil {
		return err
	}
	return x.Err()
}

// stopOn stops the index if err, from a commit, is not nil. A version only refuses.
func (x *Index) stopOn(err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("commit to index: %w", err)
	if !x.readOnly {
		x.failure.set(err)
	}
	return err
}

// Sync makes all batches durable that were committed before.
func (x *Index) Sync() error {
	x.AwaitQueued()
	if err := x.mustPrepare(); err != nil {
		return err
	}
	if err := x.stopOn(x.DB.LogData(nil, pebble.Sync)); err != nil {
		return err
	}
	return x.Err()
}

// Abort keeps everything that comes after from the volume: for an owner that has
// lost its lease. Close is still to be called, and is quick then.
func (x *Index) Abort() {
	x.failure.set(fmt.Errorf("index: %w", atoll.ErrClosed))
	if x.fs != nil {
		x.fs.Abort()
	}
}

// Close ends the index; what was committed without sync is durable then, unless it
// was aborted. When ctx ends first, it is aborted. Iterators, snapshots and batches must
// be closed before. The volume stays open.
func (x *Index) Close(ctx context.Context) error {
	defer context.AfterFunc(ctx, x.Abort)()
	x.AwaitQueued()
	if x.fs != nil {
		x.fs.closing.Store(true)
	}
	x.stopUpkeep()
	if !x.readOnly && x.unsynced.Load() {
		_ = x.Sync() // Err has it
	}
	x.Shorten(ctx)
	x.upkeep.closing()
	err := x.DB.Close()
	if x.fs != nil {
		x.failure.set(x.fs.Close(ctx))
	}
	if ferr := x.Err(); ferr != nil {
		err = ferr // the reason
	}
	if err != nil {
		return fmt.Errorf("close index: %w", err)
	}
	return nil
}

// Check compares the tables of files and of the index with themselves. What it finds wrong is
// ErrCorrupt, and a read that fails keeps its own kind.
func (x *Index) Check() error {
	if x.fs != nil {
		if err := x.fs.Check(); err != nil {
			return err
		}
	}
	err := x.DB.CheckLevels(nil)
	if err == nil {
		return nil
	}
	// A failed read has a kind. What Pebble itself finds wrong has none.
	for _, kind := range append(atoll.Kinds(), context.DeadlineExceeded, context.Canceled) {
		if errors.Is(err, kind) {
			return fmt.Errorf("levels of the index: %w", err)
		}
	}
	return fmt.Errorf("levels of the index: %w: %w", atoll.ErrCorrupt, err)
}
