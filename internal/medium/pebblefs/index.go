package pebblefs

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Index is a Pebble store in a volume. Read with the methods of pebble.DB, write
// with Commit. Its methods may be called concurrently.
type Index struct {
	*pebble.DB
	fs *FS
}

// IndexOptions are the settings of OpenIndex.
type IndexOptions struct {
	// Pebble has the comparer, merger, sizes and caches; nil for defaults. File
	// system, logger and read-only mode are set here. It is not changed.
	Pebble *pebble.Options
	Log    *slog.Logger
}

// OpenIndex opens the index of a volume, or makes it in a new one. On a read-only
// volume, as of a version, it can only be read; one that was made before there was
// an index is ErrNotExist. Close the index before the volume.
func OpenIndex(ctx context.Context, vol *volume.Volume, o IndexOptions) (*Index, error) {
	fs, err := Open(ctx, vol, Options{Log: o.Log})
	if err != nil {
		return nil, err
	}
	var po pebble.Options
	if o.Pebble != nil {
		po = *o.Pebble
	}
	po.FS, po.ReadOnly, po.Logger = fs, vol.ReadOnly(), pebbleLog{fs.opts.Log}
	if po.FormatMajorVersion == pebble.FormatDefault {
		po.FormatMajorVersion = pebble.FormatNewest
	}
	if vol.ReadOnly() {
		if list, err := fs.List("/index"); err != nil || len(list) == 0 {
			return nil, fmt.Errorf("open index: the version has none: %w", atoll.ErrNotExist)
		}
	}
	db, err := OpenStore("index", &po)
	if err != nil {
		return nil, fmt.Errorf("open index: %w", joined(err, fs.Err(), fs.Close(ctx)))
	}
	return &Index{db, fs}, nil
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
func (x *Index) Err() error { return x.fs.Err() }

// Raise keeps older programs from opening the index: see FS.Raise.
func (x *Index) Raise(ctx context.Context) error { return x.fs.Raise(ctx) }

// Commit applies a batch. With sync it and all batches before it are durable on
// return; without, the next synced one or Sync makes them so. After an error the
// index has stopped, and whether the batch is in it only the next open knows.
func (x *Index) Commit(b *pebble.Batch, sync bool) error {
	if err := x.fs.Err(); err != nil {
		return err
	}
	if err := b.Commit(&pebble.WriteOptions{Sync: sync}); err != nil {
		return fmt.Errorf("commit to index: %w", err)
	}
	return x.fs.Err()
}

// Apply is Commit with sync, in two steps: the batch can be read when Apply
// returns, and is durable when wait has returned nil. wait must be called once. Calls
// of Apply may overlap earlier waits.
func (x *Index) Apply(b *pebble.Batch) (wait func() error, err error) {
	if err := x.fs.Err(); err != nil {
		return nil, err
	}
	if err := x.DB.ApplyNoSyncWait(b, pebble.Sync); err != nil {
		return nil, fmt.Errorf("commit to index: %w", err)
	}
	return func() error {
		if err := b.SyncWait(); err != nil {
			return fmt.Errorf("commit to index: %w", err)
		}
		return x.fs.Err()
	}, nil
}

// Sync makes all batches durable that were committed before.
func (x *Index) Sync() error {
	if err := x.fs.Err(); err != nil {
		return err
	}
	if err := x.DB.LogData(nil, pebble.Sync); err != nil {
		return fmt.Errorf("sync index: %w", err)
	}
	return x.fs.Err()
}

// Abort keeps everything that comes after from the volume: for an owner that has
// lost its lease. Close is still to be called, and is quick then.
func (x *Index) Abort() { x.fs.Abort() }

// Close ends the index; what was committed without sync is durable then, unless it
// was aborted. Iterators, snapshots and batches must be closed before. The volume
// stays open.
func (x *Index) Close(ctx context.Context) error {
	if !x.fs.vol.ReadOnly() && x.Err() == nil {
		if err := x.Sync(); err != nil {
			x.fs.opts.Log.Warn("index not synced at its end", "err", err)
		}
		Shorten(ctx, x.DB)
	}
	err := x.DB.Close()
	if cerr := x.fs.Close(ctx); cerr != nil {
		err = cerr // the reason
	}
	if err != nil {
		return fmt.Errorf("close index: %w", err)
	}
	return nil
}

// Check compares the tables of files and of the index with themselves.
func (x *Index) Check() error {
	if err := x.fs.Check(); err != nil {
		return err
	}
	if err := x.DB.CheckLevels(nil); err != nil {
		return fmt.Errorf("levels of the index: %w: %w", atoll.ErrCorrupt, err)
	}
	return nil
}

// pebbleLog passes on what Pebble logs.
type pebbleLog struct{ log *slog.Logger }

// Infof implements pebble.Logger.
func (l pebbleLog) Infof(format string, args ...any) { l.say(slog.LevelDebug, format, args) }

// Errorf implements pebble.Logger.
func (l pebbleLog) Errorf(format string, args ...any) { l.say(slog.LevelWarn, format, args) }

// Fatalf implements pebble.Logger. Pebble calls it when its state makes no sense,
// and cannot go on; write errors never get so far (P3).
func (l pebbleLog) Fatalf(format string, args ...any) {
	atoll.Assert(false, "index: "+format, args...)
}

func (l pebbleLog) say(level slog.Level, format string, args []any) {
	if l.log.Enabled(context.Background(), level) {
		l.log.Log(context.Background(), level, "index", "what", strings.TrimSpace(fmt.Sprintf(format, args...)))
	}
}
