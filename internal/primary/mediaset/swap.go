package mediaset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Two databases swap their names while both are closed, and this server stays their primary. So the
// swap ends every EngineHandle, all earlier acknowledged writes are durable, and a crash at any point
// leaves two media that the next primary opens under whichever names the catalog has.

// ErrSwapUnknown says that the names may or may not have been swapped.
var ErrSwapUnknown = errors.New("the catalog has not confirmed the swap")

// SwapNames exchanges the names of two databases and ends their handles, which must be counted by
// Follow. It waits for scripts and other users as HandOver does, and then returns ErrBusy. After
// ErrMoved the caller may open new handles and retry. ctx can cancel the swap until it closes the
// media. Nothing has changed after any error but ErrSwapUnknown.
func (s *EngineHandle) SwapNames(ctx context.Context, other *EngineHandle) error {
	a, b := s, other
	if a.Open == nil || b.Open == nil || a.Open == b.Open {
		return fmt.Errorf("swap %q and %q: want two working states: %w", a.Rec.Name, b.Rec.Name, atoll.ErrInvalid)
	}
	v, pair := a.Open.set, [2]*Handle{a.Open, b.Open}
	if err := v.whenOnlyFollowed(ctx, a, b, func() {}); err != nil {
		return err
	}
	// The checkpoints shorten the time that clients wait. Closing reports their errors.
	_ = both(pair, func(o *Handle) error { return o.volume.Checkpoint(ctx) })

	self := v.session().ID()
	var next [2]*Handle // These handles are loaded when the old ones have ended.
	err := v.whenOnlyFollowed(ctx, a, b, func() {
		for i, h := range []*EngineHandle{a, b} {
			h.Open.successor = self
			v.remove(h.Open)
			next[i] = v.startLoading(h.Rec)
			next[i].refs, next[i].swapped = 1, true
		}
	})
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // Each step has its own deadline.
	if err = both(pair, v.closeRemoved); err != nil {
		err = fmt.Errorf("close the databases: %w", err)
	} else if err = v.cat.SwapNames(ctx, a.closed(), b.closed()); errors.Is(err, atoll.ErrTimeout) {
		err = fmt.Errorf("%w: %v", ErrSwapUnknown, err)
	}
	for _, o := range pair {
		v.markEnded(o)
	}
	if err := both(next, func(o *Handle) error { return v.logName(ctx, o) }); err != nil {
		v.log.Warn("database not written to after a swap", "names", []string{a.Rec.Name, b.Rec.Name}, "err", err)
	}
	if err == nil { // This records no event, because any user could then push all other events out of the history.
		v.log.Info("databases swapped", "names", []string{a.Rec.Name, b.Rec.Name})
	}
	return err
}

func (s *EngineHandle) closed() catalog.Closed {
	return catalog.Closed{ID: s.Rec.ID, Name: s.Rec.Name, Epoch: s.Open.medium.Epoch()}
}

// both runs fn for two media concurrently, and returns the first error.
func both(pair [2]*Handle, fn func(*Handle) error) error {
	var g errgroup.Group
	for _, o := range pair {
		g.Go(func() error { return fn(o) })
	}
	return g.Wait()
}

// whenOnlyFollowed runs fn, with v.mu held, when both media are open, run no script, and have only
// users that can follow a handover. It holds neither while it waits for the other.
func (v *Set) whenOnlyFollowed(ctx context.Context, a, b *EngineHandle, fn func()) error {
	for begun := time.Now(); ; {
		err := cmp.Or(a.checkUnlocked(), b.checkUnlocked())
		if ctx.Err() != nil {
			return ctx.Err()
		}
		v.mu.Lock()
		if err = cmp.Or(v.checkOnlyFollowed([2]*Handle{a.Open, b.Open}), err); err == nil {
			fn()
		}
		v.mu.Unlock()
		if err == nil || errors.Is(err, ErrMoved) || time.Since(begun) > moveWait {
			return err
		}
		_ = retry.Sleep(ctx, 10*time.Millisecond)
	}
}

// checkUnlocked refuses a database whose closing would wait, and keep the other one closed as long.
func (s *EngineHandle) checkUnlocked() error {
	d, ok := s.Engine.(*db.DB)
	if !ok || d.Err() != nil {
		return nil
	}
	tx := d.TryEnter()
	if tx == nil {
		return fmt.Errorf("%q is busy with a script or another long command: %w", s.Rec.Name, atoll.ErrBusy)
	}
	tx.Leave()
	return nil
}

// checkOnlyFollowed says why two media cannot be closed now. v.mu is held.
func (v *Set) checkOnlyFollowed(pair [2]*Handle) (err error) {
	for _, o := range pair {
		if o.leave != nil {
			o.leave()
		}
		if v.mu.open[o.id] != o {
			return moved{fmt.Errorf("%q is being closed: %w", o.name, atoll.ErrBusy)}
		}
		if o.Import() != nil || o.refs > o.movable {
			err = ErrInUse(o.name)
		}
	}
	return err
}

// ErrInUse returns the ErrBusy of a database with users that cannot follow it.
func ErrInUse(name string) error {
	return fmt.Errorf("%q is in use by REPLICAOF, an import, an export, a MiMei session or a task: %w", name, atoll.ErrBusy)
}

// applyQuotas tells a database whether its quotas are used up, before clients get it. Otherwise they
// could swap it over and over, and write before each first tally.
func (v *Set) applyQuotas(ctx context.Context, o *Handle) {
	if _, err := o.quota.Recount(ctx); err != nil {
		v.log.Debug("quotas not applied after a swap", "medium", o.id, "err", err)
	}
	o.quota.NotifyEngine()
}

// logName waits until a medium is open again, and releases it. It writes to the log, which then
// repeats the record: a catalog that is restored from an old backup gets the name from there.
func (v *Set) logName(ctx context.Context, o *Handle) error {
	defer o.Release()
	<-o.ready
	if o.err != nil { // OpenTimeout ends a wait without progress.
		return o.err
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	return o.freezeEngine(ctx, func(context.Context) error { return nil })
}

// LeaveIfRenamed releases a new handle, and returns ErrRenamed, if its medium has lost the
// name by which it was found. A later swap ends the handle.
func (s *EngineHandle) LeaveIfRenamed(ctx context.Context) error {
	if s.Open == nil || s.Open.medium.Info().Name == s.Rec.Name {
		return nil
	}
	now, err := s.Open.set.cat.Medium(ctx, s.Rec.ID) // A plain rename may have overtaken the opening.
	if err == nil && now.Name != s.Rec.Name {
		err = fmt.Errorf("open %s: %w", naming.Called(s.Rec), ErrRenamed)
	}
	if err != nil {
		s.Leave()
	}
	return err
}

// ErrRenamed is an ErrBusy that tells the caller to look the name up again.
var ErrRenamed = fmt.Errorf("it was renamed: %w", atoll.ErrBusy)
