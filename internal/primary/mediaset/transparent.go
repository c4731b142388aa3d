package mediaset

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// transparentWait is how long a transparent handover waits for short calls that use the medium.
const transparentWait = 250 * time.Millisecond

// Guard lets a user of a medium refuse a transparent handover.
type Guard struct {
	// Ready reports whether the user would lose nothing by a handover now. It may hold back requests that
	// would change the answer until ctx ends, which is when the handover is over.
	Ready func(ctx context.Context) bool
	// Pauses says that the user has a reference which Follow does not count, and gives it up when the medium closes.
	Pauses bool
}

// AddGuard registers a guard until remove is called, which must be before its user releases the handle.
// o is nil for a version, which never moves.
func (o *Handle) AddGuard(g Guard) (remove func()) {
	if o == nil {
		return func() {}
	}
	o.set.mu.Lock()
	defer o.set.mu.Unlock()
	o.guards = append(o.guards, &g)
	return func() {
		o.set.mu.Lock()
		defer o.set.mu.Unlock()
		o.guards = slices.DeleteFunc(o.guards, func(other *Guard) bool { return other == &g })
	}
}

// HandOverTransparently is like Set.HandOver, for a move that nobody has asked for. It takes mounts along, and
// returns ErrBusy if any user would notice more than a pause.
func (o *Handle) HandOverTransparently(ctx context.Context, successor atoll.UUID) error {
	ctx, cancel := context.WithTimeout(ctx, CloseTimeout)
	defer cancel()
	var guards []*Guard
	anyGuard := func(*Guard) bool { return true }
	if err := o.whenUnpinned(ctx, anyGuard, func() {}); err != nil {
		return err
	}
	if err := o.volume.Checkpoint(ctx); err != nil { // This shortens the time that clients wait.
		return err
	}
	if err := o.whenUnpinned(ctx, anyGuard, func() { guards = slices.Clone(o.guards) }); err != nil {
		return err
	}
	if slices.ContainsFunc(guards, func(g *Guard) bool { return !g.Ready(ctx) }) {
		return fmt.Errorf("a client has state that cannot follow: %w", atoll.ErrBusy)
	}
	err := o.whenUnpinned(ctx, func(g *Guard) bool { return slices.Contains(guards, g) }, func() {
		o.successor = successor
		o.set.remove(o)
	})
	if err != nil {
		return err
	}
	return o.set.end(o)
}

// whenUnpinned runs fn, with Set.mu held, once every user follows or pauses and every guard has agreed.
func (o *Handle) whenUnpinned(ctx context.Context, agreed func(*Guard) bool, fn func()) error {
	ctx, cancel := context.WithTimeout(ctx, transparentWait)
	defer cancel()
	for !o.ifUnpinned(agreed, fn) {
		if retry.Sleep(ctx, time.Millisecond) != nil {
			return fmt.Errorf("it is in use by an import, a task, a WebDAV lock, a MiMei session or similar: %w", atoll.ErrBusy)
		}
	}
	return nil
}

// ifUnpinned is one try of whenUnpinned.
func (o *Handle) ifUnpinned(agreed func(*Guard) bool, fn func()) bool {
	o.set.mu.Lock()
	defer o.set.mu.Unlock()
	pins := o.refs - o.movable
	for _, g := range o.guards {
		if !agreed(g) {
			return false
		}
		if g.Pauses {
			pins--
		}
	}
	if pins > 0 || o.Import() != nil || o.set.mu.open[o.id] != o {
		return false
	}
	fn()
	return true
}
