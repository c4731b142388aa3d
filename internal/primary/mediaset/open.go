package mediaset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/naming"
)

const (
	// IdleClose is how long a volume stays open without users.
	IdleClose = 30 * time.Second
	// OpenTimeout is how long the opening of a volume may go without progress.
	OpenTimeout = 30 * time.Second
	// CloseTimeout bounds the checkpoint of a volume at its end, and that of all when the server
	// stops. A stop also ends after StopTimeout without a write. What is not done by then is left
	// to the recovery of the next open.
	CloseTimeout = 30 * time.Second
	StopTimeout  = 6 * time.Second
	// ReplayBytes is how much log a medium may leave to replay when it is closed.
	ReplayBytes = 1 << 20
)

// Acquire opens a volume, or shares the open one. The caller releases it with Release.
func (v *Set) Acquire(ctx context.Context, rec catalog.Medium) (*Handle, error) {
	if ctx.Value(transientKey{}) != nil {
		return v.AcquireTransient(ctx, rec)
	}
	return v.acquireFor(ctx, rec, true)
}

// acquireFor is Acquire for a client, or else AcquireTransient.
func (v *Set) acquireFor(ctx context.Context, rec catalog.Medium, client bool) (*Handle, error) {
	retried := false
	for {
		v.mu.Lock()
		if v.mu.closed {
			v.mu.Unlock()
			return nil, fmt.Errorf("open volume %q: the server is stopping: %w", rec.Name, atoll.ErrClosed)
		}
		o := v.mu.open[rec.ID]
		if resumed := v.delayOf(rec.ID); resumed != nil && (o == nil || o.reserved) {
			v.mu.Unlock()
			select {
			case <-resumed:
				continue
			case <-ctx.Done():
				return nil, fmt.Errorf("open volume %q: %w", rec.Name, atoll.ErrTimeout)
			}
		}
		joined := o != nil
		if !joined {
			o = v.startLoading(rec)
		}
		o.refs, o.users, o.acquired = o.refs+1, o.users+1, o.acquired || client
		v.mu.Unlock()
		select {
		case <-o.ready:
		case <-ctx.Done():
			o.Release()
			return nil, fmt.Errorf("open volume %q: %w", rec.Name, atoll.ErrTimeout)
		}
		if o.err != nil {
			o.Release()
			if joined && !retried && v.IsForced(rec.ID) { // That open may have begun before the operator forced it.
				retried = true
				continue
			}
			return nil, v.ExplainBusy(ctx, rec, naming.Named(fmt.Errorf("open volume %q: %w", rec.Name, o.err), rec))
		}
		if isDeleted(o.medium.Info()) && !isDeleted(rec) { // The open may have waited for the primary that deleted it.
			o.Release()
			o.CloseIdle(0)
			return nil, naming.Named(fmt.Errorf("open volume %q: it was deleted: %w", rec.Name, atoll.ErrNotExist), rec)
		}
		o.awaitBriefHolder(ctx)
		if o.medium.Valid() && o.failure() == nil {
			return o, nil
		}
		o.Drop()
		o.Release()
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("open volume %q: %w", rec.Name, atoll.ErrTimeout)
		}
	}
}

// isDeleted reports whether a medium is permanently deleted, and stays only for its clones or until its segments are gone.
func isDeleted(rec catalog.Medium) bool {
	return rec.State == catalog.MediumDetached || rec.State == catalog.MediumDeleting
}

// startLoading adds the handle of a medium that has none, and begins to open it. v.mu is held.
func (v *Set) startLoading(rec catalog.Medium) *Handle {
	o := &Handle{set: v, id: rec.ID, name: naming.GoneName(rec).Name, ready: make(chan struct{}), ended: make(chan struct{})}
	v.assertOpen(rec.ID, nil)
	v.mu.open[rec.ID] = o
	v.wg.Go(func() { v.load(o, rec) })
	return o
}

// load opens a volume on behalf of all who wait for it.
func (v *Set) load(o *Handle, rec catalog.Medium) {
	ctx, cancel := v.nodes.WhileReading(v.opening, OpenTimeout)
	defer cancel()
	defer close(o.ready)
	begun := time.Now()
	err := v.ended(ctx, o)
	if err == nil { // The key is checked before the head is changed.
		err = v.MediumOptions().CheckKey(rec)
	}
	var before catalog.Head
	if err == nil { // Each open costs an epoch and a fence at every replica, and clients ask again immediately.
		isRetry := v.failures.openTimedOut(rec.ID) && !v.IsForced(rec.ID)
		err = v.nodes.Retries().Attempt(ctx, isRetry, func() (err error) {
			if before, err = v.admitOpen(ctx, rec.ID); err == nil {
				err = v.openMedium(ctx, o, rec, before)
			}
			return err
		})
	}
	if o.medium != nil {
		defer v.loading.Delete(o.medium)
	}
	err = v.explainUnverified(rec, err)
	v.noteOpen(ctx, rec, err)
	err = v.explainDamage(ctx, rec, err)
	o.err = err
	if err == nil {
		if o.swapped {
			v.applyQuotas(ctx, o)
		}
		if before.Keys != nil {
			o.renewCensus(ctx)
		}
		v.opts.Observer.Opened(o, time.Since(begun))
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil {
		if v.mu.open[o.id] == o {
			delete(v.mu.open, o.id)
		}
		return
	}
	if name := naming.GoneName(o.medium.Info()).Name; name != o.name { // The record has changed since rec was read.
		o.name = name
	}
	v.wg.Go(func() { v.watch(o) })
}

// openMedium opens a medium's log and then its contents. before is its head. It leaves the log in v.loading.
func (v *Set) openMedium(ctx context.Context, o *Handle, rec catalog.Medium, before catalog.Head) error {
	opts := v.MediumOptions()
	opts.Force, opts.Patient = v.IsForced(rec.ID), v.waitsForQuorum(rec)
	opts.MinReplicas = settings.MinReplicas
	opts.Trashed = rec.State == catalog.MediumTrashed // Lookups by name never return a trashed medium.
	m, err := medium.Open(ctx, opts, rec.ID)
	if errors.Is(err, atoll.ErrBusy) {
		return moved{err}
	}
	if err != nil {
		return err
	}
	if !before.Process.IsZero() && !before.Clean {
		v.note(ctx, catalog.Event{Kind: "medium", Text: "taken over from a primary whose lease had expired", Object: rec.Name, MediumKind: rec.Kind})
	}
	o.medium = m
	v.loading.Store(m, nil)
	if err = v.openVolume(ctx, o, rec); err != nil {
		err = errors.Join(err, m.Close(ctx))
		v.unreleased.Store(o.id, m.Epoch())
	}
	return err
}

// openVolume opens the pages and the engine of a medium whose log is open.
func (v *Set) openVolume(ctx context.Context, o *Handle, rec catalog.Medium) (err error) {
	m, opts := o.medium, v.VolumeOptions(o.id)
	opts.Pool, opts.ReplayBytes, opts.Background, opts.Mode = v.opts.Pool, ReplayBytes, v.opts.Background, volume.Writeback
	if settings.Of(rec).Cache == settings.Writethrough || rec.Kind != catalog.KindVolume {
		opts.Mode = volume.Writethrough
	}
	o.volume, err = volume.Open(ctx, volume.OnMedium(m), opts)
	if err := v.cat.ClearGarbage(ctx, o.id); err != nil { // The pool counts the garbage only from now on.
		v.log.Debug("garbage record not cleared", "medium", o.id, "err", err)
	}
	if err != nil {
		return err
	}
	o.quota = v.opts.NewQuota(o)
	o.export = v.opts.NewExport(o)
	if err = tidyImports(ctx, o); err == nil {
		o.slot.quota, o.slot.epoch, o.slot.servesFor = o.quota, m.Epoch(), m.ServesFor
		o.slot.keptSince, o.slot.record = m.HeadKeptSince(), m.Info
		o.slot.noEngine = Receiving(m.Info()) || isDeleted(m.Info())
		err = o.slot.open(ctx, v, o.volume, rec)
	}
	if err == nil {
		if err = o.recallObjectLock(ctx); err != nil {
			o.slot.abort()
		}
	}
	if err != nil {
		o.volume.Abort()
	}
	return err
}

// admitOpen asks the memory budget whether a medium may be opened, and returns its head, or the
// zero Head if that cannot be read. A medium that fails over, is handed over or is reopened after a
// failure is never refused: its clients have no other server to wait for.
func (v *Set) admitOpen(ctx context.Context, id atoll.MediumID) (catalog.Head, error) {
	h, err := v.cat.Head(ctx, id)
	if err != nil {
		h = catalog.Head{} // medium.Open reports the error.
	}
	v.evict(ctx)
	if !h.Process.IsZero() || h.Since != 0 && !h.Clean {
		return h, nil
	}
	return h, v.opts.Memory.Admit()
}

// ended waits until the volume's previous handle is closed. Opening the volume earlier would fence
// that handle, and lose what it holds in memory.
func (v *Set) ended(ctx context.Context, o *Handle) error {
	for {
		v.mu.Lock()
		old := v.mu.ending[o.id]
		v.mu.Unlock()
		if old == nil || old == o {
			return nil
		}
		select {
		case <-old.ended:
		case <-ctx.Done():
			return fmt.Errorf("wait until it is closed: %w", atoll.ErrTimeout)
		}
	}
}

// awaitLeft waits while a medium is on its way from here to another server.
func (v *Set) awaitLeft(ctx context.Context, id atoll.MediumID) {
	v.mu.Lock()
	old := v.mu.ending[id]
	leaves := old != nil && !old.successor.IsZero()
	v.mu.Unlock()
	if !leaves {
		return
	}
	select {
	case <-old.ended:
	case <-ctx.Done():
	}
}

// Borrow opens a medium that has no users for fn, and closes it again. The
// context of fn ends when the server stops, when someone wants the medium closed
// or after limit.
func (v *Set) Borrow(ctx context.Context, rec catalog.Medium, limit time.Duration, fn func(context.Context, *Handle) error) error {
	o, err := v.Acquire(ctx, rec)
	if err != nil {
		return err
	}
	ctx, leave := context.WithTimeout(ctx, limit)
	v.mu.Lock()
	o.leave = leave
	v.mu.Unlock()
	err = fn(ctx, o)
	leave()
	v.mu.Lock()
	o.leave = nil
	v.mu.Unlock()
	o.Release()
	o.CloseIdle(0)
	return err
}
