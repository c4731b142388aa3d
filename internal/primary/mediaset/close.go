package mediaset

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/db"
)

// maxParallelCloses is how many idle media are closed at a time.
const maxParallelCloses = 16

// recodeWait is how long a volume without users is kept open at most for its
// pages to be reordered, or its segments to be encoded: there may be too few nodes for it.
const recodeWait = 20 * IdleClose

// remove takes a volume out of the set, to be ended by the caller. v.mu is held.
func (v *Set) remove(o *Handle) {
	v.assertOpen(o.id, o)
	delete(v.mu.open, o.id)
	v.mu.ending[o.id] = o
}

// watch drops a volume when this server is no longer its primary.
func (v *Set) watch(o *Handle) {
	<-o.medium.Lost()
	o.Drop()
}

// Drop forgets a volume, so that the next user opens it again. Its current users get errors until they reopen it.
func (o *Handle) Drop() {
	v := o.set
	v.mu.Lock()
	mine := v.mu.open[o.id] == o
	if mine {
		v.remove(o)
	}
	v.mu.Unlock()
	if mine {
		o.export.Disconnect()
		v.wg.Go(func() { v.end(o) })
	}
}

// end closes a volume that was removed from the set.
func (v *Set) end(o *Handle) error {
	defer v.markEnded(o)
	return v.closeRemoved(o)
}

// markEnded lets a medium that was closed be opened again.
func (v *Set) markEnded(o *Handle) {
	v.mu.Lock()
	if v.mu.ending[o.id] == o {
		delete(v.mu.ending, o.id)
	}
	v.mu.Unlock()
	close(o.ended)
}

// closeRemoved is end without markEnded.
func (v *Set) closeRemoved(o *Handle) error {
	<-o.ready
	if o.err != nil {
		return nil
	}
	v.noteEnd(o)
	v.opts.Observer.Closing(o)
	err := v.shut(o)
	if o.medium.Shortfall().Any() { // Sealing may just have left a replica out.
		RecordIncomplete(v.closing, v.cat, v.session(), v.log, o.medium.Info())
	}
	if err != nil && !errors.Is(err, atoll.ErrFenced) {
		v.unreleased.Store(o.id, o.medium.Epoch())
		v.log.Warn("volume not closed cleanly; the next open recovers it", "medium", o.id, "err", err)
	}
	return err
}

// shut closes volume and medium. When the medium is lost meanwhile, there is
// nothing to wait for any more.
func (v *Set) shut(o *Handle) error {
	ctx, cancel := context.WithTimeout(v.closing, CloseTimeout)
	defer cancel()
	if !o.medium.Valid() {
		o.slot.abort()
		o.volume.Abort()
		return o.medium.Close(ctx)
	}
	held, release := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-o.medium.Lost():
			release()
		case <-held.Done():
			if ctx.Err() != nil {
				v.resignIfWaiting(o.medium)
			}
		}
	})
	err := v.closeEngine(held, o)
	if err == nil && o.unused && !o.medium.BelowMinimum() {
		v.repack(held, o)
	}
	err = errors.Join(err, o.volume.Close(held))
	release()
	wg.Wait()
	if err != nil {
		o.medium.Doubt()
	}
	o.medium.LeaveSummary(o.Summary())
	if o.successor.IsZero() {
		o.quota.Closed(ctx, err)
	}
	return errors.Join(err, o.medium.HandOver(ctx, o.successor))
}

// Run closes idle media and reopens failed ones, until ctx ends.
func (v *Set) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { v.supervise(ctx) })
	for range retry.Every(ctx, IdleClose/6) {
		v.closeAllIdle()
		v.releaseClosed(ctx)
	}
}

// closeAllIdle closes the media that had no user for long, some at a time.
func (v *Set) closeAllIdle() {
	var g errgroup.Group
	g.SetLimit(maxParallelCloses)
	for _, o := range v.Handles() {
		g.Go(func() error {
			o.CloseIdle(IdleClose)
			return nil
		})
	}
	_ = g.Wait() // The goroutines return no errors.
}

// repack shrinks a small medium that is being closed. A failure leaves it as it was.
func (v *Set) repack(ctx context.Context, o *Handle) {
	if err := o.volume.Repack(ctx, o.medium); err != nil {
		v.log.Debug("small medium not repacked", "medium", o.id, "err", err)
	}
}

// closeEngine closes a medium's engine. For an idle database in which nothing expires, it stores
// the key count in the head, so that the count can be read without opening the database.
func (v *Set) closeEngine(ctx context.Context, o *Handle) error {
	v.mu.Lock()
	idle := o.refs == 0 // Without references, no restore or database import is running.
	v.mu.Unlock()
	t, _ := o.slot.current()
	err := o.slot.close(ctx)
	if d, ok := t.(*db.DB); ok && err == nil && idle {
		tx := d.Enter()
		defer tx.Leave()
		if census := tx.Census(); census.Counted && census.Expiring == 0 && census.ExpiringFields == 0 {
			o.medium.LeaveKeyCount(census.Keys)
		}
	}
	return err
}

// renewCensus has a database whose head had a key count track its expiring keys, so that closeEngine can store
// the count again. No key expires in such a database, so the count reads next to nothing.
func (o *Handle) renewCensus(ctx context.Context) {
	if d, ok := o.slot.Engine().(*db.DB); ok {
		select {
		case <-d.CountExpiring():
		case <-ctx.Done():
		}
	}
}

// CloseIdle closes a volume that had no user for a while.
func (o *Handle) CloseIdle(idle time.Duration) bool {
	v := o.set
	v.mu.Lock()
	since := time.Since(o.idle)
	v.mu.Unlock()
	needed := func() bool { return since < recodeWait && o.reorganizing() || o.mustStayOpen() }
	if idle > 0 && needed() {
		return false
	}
	v.mu.Lock()
	gone := o.refs == 0 && o.Import() == nil && time.Since(o.idle) >= idle && v.mu.open[o.id] == o
	if gone {
		o.unused = idle > 0
		v.remove(o)
	}
	v.mu.Unlock()
	if gone {
		_ = v.end(o) // end logs the error.
	}
	return gone
}

// OnWanted registers a gateway that keeps media open without a client. release is called
// with the one that is to be closed, and must not block.
func (v *Set) OnWanted(release func(atoll.MediumID)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.wanted = append(v.mu.wanted, release)
}

// askToLeave tells the users of a medium that have no client to release it. v.mu is held.
func (v *Set) askToLeave(o *Handle) {
	if o.leave != nil {
		o.leave()
	}
	if o.movable > 0 && o.slot.reopen != nil {
		for _, release := range v.mu.wanted {
			release(o.id)
		}
	}
}

// CloseID closes a volume if it is open and has no user, and returns false if it has one. When it
// returns true the volume is closed.
func (v *Set) CloseID(ctx context.Context, id atoll.MediumID) bool {
	v.mu.Lock()
	o, old := v.mu.open[id], v.mu.ending[id]
	if o != nil {
		v.askToLeave(o)
	}
	v.mu.Unlock()
	if o != nil {
		return o.CloseIdle(0)
	}
	if old == nil {
		return true
	}
	select {
	case <-old.ended:
		return v.CloseID(ctx, id)
	case <-ctx.Done():
		return false
	}
}

// Close closes everything; later opens fail.
func (v *Set) Close() error {
	v.mu.Lock()
	v.mu.closed = true
	var all []*Handle
	for _, o := range v.mu.open {
		v.remove(o)
		all = append(all, o)
	}
	v.mu.Unlock()
	v.noOpen()
	writing, stop := v.nodes.WhileWriting(v.closing, StopTimeout)
	defer stop()
	context.AfterFunc(writing, v.noClose)
	defer time.AfterFunc(CloseTimeout, v.noClose).Stop()
	defer v.noClose()
	var wg sync.WaitGroup
	for _, o := range all {
		wg.Go(func() { _ = v.end(o) })
	}
	wg.Go(v.closeViews)
	wg.Wait()
	v.wg.Wait()
	v.databases.Close()
	v.files.Close()
	return nil
}
