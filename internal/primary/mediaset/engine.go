package mediaset

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Engine is a file system or a database.
type Engine interface {
	// Err returns the failure that requires the engine to be reopened, or nil.
	Err() error
	// Freeze makes what was acknowledged durable in the volume, and keeps changes
	// out while fn runs.
	Freeze(ctx context.Context, fn func(context.Context) error) error
	Check(ctx context.Context) error
	Close(ctx context.Context) error
	// Abort closes the engine without writing.
	Abort()
}

// EngineSlot holds the engine of an open medium or version. It is empty for a plain volume.
// A restore replaces the engine.
type EngineSlot struct {
	reopen func(context.Context) (Engine, error) // reopen is nil for a plain volume.
	quota  Quota                                 // quota is nil for a version.
	mu     sync.RWMutex                          // mu is held while the engine is replaced.
	engine Engine
	ended  chan struct{} // ended is closed when the current engine closes.

	epoch atoll.Epoch // epoch is the primary's epoch, or 0 for a version.
	// keptSince is fs.Options.KeptSince.
	keptSince atoll.Epoch
	version   uint64 // version is the version's number, or 0 for a working state.
	restored  bool   // The first engine has been replaced.

	servesFor func() time.Duration  // servesFor is nil for a version.
	record    func() catalog.Medium // record returns the current one. It is nil for a version.

	holder   atomic.Pointer[Exclusive] // holder changes under Set.mu.
	noEngine bool                      // The medium was receiving or deleted when it was opened, so others change its pages.
	closed   bool                      // The slot is closed permanently.
}

// open opens the file system or database in vol, if the medium has one.
func (i *EngineSlot) open(ctx context.Context, v *Set, vol *volume.Volume, rec catalog.Medium) (err error) {
	if rec.Kind == catalog.KindVolume {
		return nil
	}
	i.reopen = func(ctx context.Context) (Engine, error) { return v.openEngine(ctx, vol, rec, i) }
	i.ended = make(chan struct{})
	if !i.noEngine {
		i.engine, err = i.reopen(ctx)
	}
	if err == nil {
		v.wg.Go(func() { v.watchEngine(i, rec.ID) })
	}
	return err
}

// engineCheck is how often an open file system or database is asked whether it has failed.
const engineCheck = time.Second

// watchEngine removes a medium or version from the set when its engine has failed, which ends
// all its EngineHandles. The next user reopens it. watchEngine returns when i is closed.
func (v *Set) watchEngine(i *EngineSlot, id atoll.MediumID) {
	tick := time.NewTicker(engineCheck)
	defer tick.Stop()
	for {
		i.mu.RLock()
		closed, ended := i.closed, i.ended
		i.mu.RUnlock()
		if closed {
			return
		}
		if i.Err() != nil {
			v.dropFailed(i, id)
		}
		select {
		case <-tick.C:
		case <-ended:
		case <-v.opening.Done():
			return
		}
	}
}

// dropFailed drops the medium, or ends the version, that i belongs to.
func (v *Set) dropFailed(i *EngineSlot, id atoll.MediumID) {
	v.mu.Lock()
	o, version := v.mu.open[id], false
	for key, w := range v.mu.views {
		if &w.slot == i {
			delete(v.mu.views, key) // The view's last user closes it.
			version = true
		}
	}
	v.mu.Unlock()
	if version {
		i.abort()
	} else if o != nil && &o.slot == i {
		o.Drop()
	}
}

// openEngine opens the file system or database in a volume.
func (v *Set) openEngine(ctx context.Context, vol *volume.Volume, rec catalog.Medium, i *EngineSlot) (Engine, error) {
	log := v.log.With("medium", rec.ID)
	switch rec.Kind {
	case catalog.KindFS:
		f, err := fs.Open(ctx, vol, fs.Options{
			Memory: v.files, Log: log, ServesFor: i.servesFor, Stopping: v.stopping, Clock: v.cat.Clock(),
			Medium: uint64(rec.ID), Epoch: uint64(i.epoch), KeptSince: uint64(i.keptSince), Version: i.version, Restored: i.restored,
			Bucket: settings.IsBucket(rec),
			UID:    uint32(os.Getuid()), GID: uint32(os.Getgid()), // Otherwise a server that is not root could not write to its own mount.
			ReadLeases: true,
			Space: func() (total, free int64) {
				if i.quota == nil {
					return v.capacity(rec.Policy)
				}
				return i.quota.Space() // This reports only the quota. The volume knows the free space.
			},
		})
		if err != nil {
			return nil, err
		}
		return f, nil
	case catalog.KindDB:
		var source string
		if i.record != nil {
			source = settings.ReplicaOf.Of(i.record())
		}
		d, err := db.Open(ctx, vol, db.Options{
			Split: settings.Of(rec).Keyspace == settings.Split, Version: vol.ReadOnly(), Source: source, Memory: v.databases, Log: log,
			Clock:       func() int64 { return v.cat.Clock().Now().UnixMilli() },
			Unconfirmed: func() (from, to time.Time, found bool) { return v.cat.Clock().Read().Unconfirmed() },
		})
		if err != nil {
			return nil, err // A nil *db.DB would be a non-nil Engine.
		}
		return d, nil
	}
	return nil, fmt.Errorf("open %s %q: %w", naming.KindName(rec.Kind), rec.Name, atoll.ErrUnsupported)
}

// capacity returns the total and free capacity for data under a policy, after any erasure coding.
func (v *Set) capacity(p catalog.Policy) (total, free int64) {
	code := p.SealedCode()
	if code.Data == 0 {
		return v.nodeSpace(p.Class, int64(max(p.Replicas, 1)))
	}
	total, free = v.nodeSpace(p.ShardClass(), int64(code.Data+code.Parity))
	return total * int64(code.Data), free * int64(code.Data)
}

// current returns the engine, nil in a plain volume, and a channel that is closed
// when that engine is closed or replaced.
func (i *EngineSlot) current() (Engine, <-chan struct{}) {
	i.mu.RLock()
	defer i.mu.RUnlock()
	return i.engine, i.ended
}

// Engine returns the engine, or nil if there is none. It waits while the engine is being replaced.
func (i *EngineSlot) Engine() Engine {
	engine, _ := i.current()
	return engine
}

// Peek is like Engine, but returns nil instead of waiting.
func (i *EngineSlot) Peek() Engine {
	if !i.mu.TryRLock() {
		return nil
	}
	defer i.mu.RUnlock()
	return i.engine
}

// Err returns the failure that requires the engine to be reopened, or nil.
func (i *EngineSlot) Err() error {
	i.mu.RLock() // An engine that is being replaced has not failed.
	defer i.mu.RUnlock()
	if i.engine != nil {
		return i.engine.Err()
	}
	return nil
}

// Done returns a file system's operation counters, or nil for other media.
func (i *EngineSlot) Done() []fs.Done {
	if f, ok := i.Engine().(*fs.FS); ok {
		return f.Done()
	}
	return nil
}

// Check verifies the engine, if there is one.
func (i *EngineSlot) Check(ctx context.Context) error {
	if t, _ := i.current(); t != nil {
		return t.Check(ctx)
	}
	return nil
}

// FlushIndex flushes the engine's index, unless the engine is being replaced.
func (i *EngineSlot) FlushIndex(ctx context.Context) {
	if !i.mu.TryRLock() {
		return
	}
	defer i.mu.RUnlock()
	if e, ok := i.engine.(interface{ FlushIndex(context.Context) }); ok && i.importer() == nil {
		e.FlushIndex(ctx)
	}
}

// close closes the engine permanently.
func (i *EngineSlot) close(ctx context.Context) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.closed = true
	if i.engine == nil {
		return nil
	}
	defer close(i.ended)
	t := i.engine
	i.engine = nil
	if err := t.Err(); err != nil {
		t.Abort()
		return err
	}
	return t.Close(ctx)
}

// abort ends the engine without writing.
func (i *EngineSlot) abort() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.closed = true
	if i.engine != nil {
		i.engine.Abort()
		i.engine = nil
		close(i.ended)
	}
}

// Fail ends the engine without writing, as if it had failed with err.
func (i *EngineSlot) Fail(err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.engine != nil {
		i.engine.Abort()
		i.engine = &broken{err}
	}
}

// importer returns the Exclusive that keeps clients out, or nil.
func (i *EngineSlot) importer() *Exclusive {
	if x := i.holder.Load(); x != nil && !x.receiving {
		return x
	}
	return nil
}

// restart says how restartEngine proceeds.
type restart struct {
	by         *Exclusive                  // The caller holds this Exclusive, if any.
	discard    bool                        // The engine ends without writing.
	meanwhile  func(context.Context) error // This runs, if it is set, while no engine is open. It may open the next.
	stayClosed bool
}

// restartEngine closes the medium's engine, which evicts its clients, and opens what the volume
// holds then. It is the only way to change the pages beneath an engine.
func (o *Handle) restartEngine(ctx context.Context, r restart) (err error) {
	defer o.quota.NotifyEngine() // A new engine does not know that its quota is used up.
	i := &o.slot
	i.mu.Lock()
	defer i.mu.Unlock()
	rec := o.medium.Info()
	switch {
	case i.closed:
		return fmt.Errorf("%s: %w", naming.Called(rec), atoll.ErrClosed)
	case r.by == nil && Receiving(rec):
		return RefuseReceiving(rec)
	case r.by != i.holder.Load():
		return errImporting(rec)
	}
	if i.reopen == nil && r.by != nil && r.meanwhile != nil {
		// The holder of a plain volume keeps others out by itself. The lock would only block status and metrics.
		i.mu.Unlock()
		defer i.mu.Lock()
		return r.meanwhile(ctx)
	}
	if i.engine != nil {
		if r.discard {
			i.engine.Abort()
		} else {
			err = i.engine.Close(ctx)
		}
		if files, ok := i.engine.(*fs.FS); ok {
			files.AwaitCacheExpiry()
			files.AwaitReadLeases()
		}
		close(i.ended)
		i.engine, i.ended = nil, make(chan struct{})
	}
	if err == nil && r.meanwhile != nil {
		err = r.meanwhile(ctx)
	}
	unusable := r.discard && err != nil // The pages are neither the old nor the new ones.
	if i.reopen == nil || r.stayClosed || unusable || i.engine != nil {
		return err
	}
	i.restored = true
	var opening error
	i.engine, opening = i.reopen(ctx)
	if opening != nil {
		i.engine = &broken{opening}
		return errors.Join(err, opening)
	}
	return err
}

// broken stands for an engine that could not be opened, until the volume is opened
// again.
type broken struct{ err error }

// Err implements Engine.
func (b *broken) Err() error { return b.err }

// Freeze implements Engine.
func (b *broken) Freeze(context.Context, func(context.Context) error) error { return b.err }

// Check implements Engine.
func (b *broken) Check(context.Context) error { return b.err }

// Close implements Engine.
func (b *broken) Close(context.Context) error { return nil }

// Abort implements Engine.
func (b *broken) Abort() {}

// nodeSpace returns the total and free capacity of the active nodes of a class ("" for all), divided by
// copies. It counts space only up to the level at which nodes refuse new segments.
func (v *Set) nodeSpace(class string, copies int64) (total, free int64) {
	for _, n := range v.cat.State().Nodes {
		if n.ActiveIn(class) {
			kept := n.Report.Total * (100 - atoll.HighWaterPercent) / 100
			total += n.Report.Total - kept
			free += max(n.Report.Free-kept, 0)
		}
	}
	return total / copies, free / copies
}
