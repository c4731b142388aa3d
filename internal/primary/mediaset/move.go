package mediaset

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// In a handover, the primary closes an open medium and names the successor in its head, in one
// catalog change. The successor opens it immediately. Clients of NBD (frontend/nbd/follow.go)
// and of Redis wait meanwhile, wherever they are connected, and then continue.
//
// Other users of a medium (a MiMei session, a running check) would see it closed, and a mount would be
// slower afterwards. So the handover waits for them, and if they remain, it is refused or forced.

// moveWait is how long a handover waits for calls that use the medium.
const moveWait = 3 * time.Second

// HandOver closes a medium, if it is open, and names successor as its next primary. If someone else
// is closing the medium, it waits for that instead.
func (v *Set) HandOver(ctx context.Context, rec catalog.Medium, successor atoll.UUID, force bool) error {
	v.mu.Lock()
	o := v.mu.open[rec.ID]
	v.mu.Unlock()
	if o == nil {
		v.awaitLeft(ctx, rec.ID)
		return nil
	}
	select {
	case <-o.ready:
	case <-ctx.Done():
		return fmt.Errorf("wait until it is open: %w", atoll.ErrTimeout)
	}
	if !o.usable() {
		return nil
	}
	err := v.removeFor(ctx, o, successor, force)
	if err == nil {
		return v.end(o)
	}
	if v.Lookup(o.id) == o {
		return err
	}
	select {
	case <-o.ended:
		return nil
	case <-ctx.Done():
		return err
	}
}

// removeFor takes a medium out of the set for its successor, once its users can follow.
func (v *Set) removeFor(ctx context.Context, o *Handle, successor atoll.UUID, force bool) error {
	if err := v.leaveQuietly(ctx, o, force, func() {}); err != nil {
		return err
	}
	if err := o.volume.Checkpoint(ctx); err != nil { // This shortens the time that clients wait.
		return err
	}
	return v.leaveQuietly(ctx, o, force, func() {
		o.successor = successor
		v.remove(o)
	})
}

// leaveQuietly runs fn, with v.mu held, once all users of a medium can follow a handover.
func (v *Set) leaveQuietly(ctx context.Context, o *Handle, force bool, fn func()) error {
	limit := time.Now().Add(moveWait)
	for {
		v.mu.Lock()
		if o.leave != nil {
			o.leave()
		}
		open, importing := v.mu.open[o.id] == o, o.Import() != nil
		busy := importing || o.refs > o.movable && !force
		if open && !busy {
			fn()
		}
		v.mu.Unlock()
		switch {
		case !open:
			return fmt.Errorf("it is being closed: %w", atoll.ErrBusy)
		case !busy:
			return nil
		case importing:
			return api.WithHint(fmt.Errorf("it has an import in progress: %w", atoll.ErrBusy), "wait until the import has finished")
		case time.Now().After(limit):
			return v.usedBy(o)
		}
		if retry.Sleep(ctx, 10*time.Millisecond) != nil {
			return v.usedBy(o)
		}
	}
}

// usedBy returns an error that says what prevents a medium's handover.
func (v *Set) usedBy(o *Handle) error {
	if dirs := v.mountsOf(o.id, o.name); len(dirs) > 0 {
		return api.WithHint(fmt.Errorf("it is mounted on %s: %w", strings.Join(dirs, ", "), atoll.ErrBusy),
			"unmount it first, or pass --force: the mounts then pause and follow it, and one at this server becomes slower")
	}
	return api.WithHint(fmt.Errorf("it is in use by a check, a task, a MiMei session or similar: %w", atoll.ErrBusy), "retry later, or pass --force to disconnect it")
}

// Follow adds n to the number of a medium's users that can follow a handover.
func (o *Handle) Follow(n int) {
	o.set.mu.Lock()
	o.movable += n
	o.set.mu.Unlock()
}

// MountLister lists where a file system is mounted.
type MountLister func(id atoll.MediumID, name string) (dirs []string)

// SetMounts sets the function that lists the mounts which prevent a medium's handover.
func (v *Set) SetMounts(list MountLister) { v.mounts.Store(&list) }

func (v *Set) mountsOf(id atoll.MediumID, name string) []string {
	if list := v.mounts.Load(); list != nil {
		return (*list)(id, name)
	}
	return nil
}
