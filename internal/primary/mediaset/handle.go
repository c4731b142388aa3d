package mediaset

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Handle is a medium of which this process is the primary, with its volume.
type Handle struct {
	set   *Set
	id    atoll.MediumID
	name  string
	ready chan struct{} // ready is closed when opening has set either err or the fields after it.
	ended chan struct{}
	work  atomic.Int64

	err    error
	medium *medium.Medium
	volume *volume.Volume
	quota  Quota
	export Export
	slot   EngineSlot
	demand demand

	// Set.mu guards the fields below.
	refs      int
	users     int64 // users counts the calls of Acquire and AcquireTransient.
	acquired  bool  // Acquire has returned the handle, so it is not transient.
	guards    []*Guard
	movable   int        // movable counts the refs that can follow a handover.
	idle      time.Time  // idle is when refs last fell to 0.
	leave     func()     // leave cancels the work of Borrow. It is nil if none runs.
	reserved  bool       // Acquire waits although the medium is open. See TryReserve.
	unused    bool       // The medium is being closed because it was idle.
	successor atoll.UUID // successor is the process that becomes the primary after the close.
	swapped   bool       // The medium is reopened for a swap. This is set before Set.ended returns.
}

// ID returns the medium's ID.
func (o *Handle) ID() atoll.MediumID { return o.id }

// Name returns the name under which the medium was opened.
func (o *Handle) Name() string { return o.name }

// Medium returns the medium's log.
func (o *Handle) Medium() *medium.Medium { return o.medium }

// Volume returns the medium's pages.
func (o *Handle) Volume() *volume.Volume { return o.volume }

// Slot returns the holder of the medium's file system or database.
func (o *Handle) Slot() *EngineSlot { return &o.slot }

// Quota returns what Options.NewQuota made for the medium.
func (o *Handle) Quota() Quota { return o.quota }

// Export returns what Options.NewExport made for the medium.
func (o *Handle) Export() Export { return o.export }

// Ended returns a channel that is closed when the handle has closed permanently.
func (o *Handle) Ended() <-chan struct{} { return o.ended }

// Work returns the medium's load in requests per second, by which media are balanced.
func (o *Handle) Work() int64 { return o.work.Load() }

// SetWork sets what Work returns.
func (o *Handle) SetWork(rate int64) { o.work.Store(rate) }

// Log returns a logger that names the medium.
func (o *Handle) Log() *slog.Logger { return o.set.log.With("medium", o.id, "name", o.name) }

// usable reports whether a volume was opened and can be asked.
func (o *Handle) usable() bool {
	select {
	case <-o.ready:
		return o.err == nil
	default:
		return false
	}
}

// Release releases a handle that Acquire returned.
func (o *Handle) Release() {
	o.set.mu.Lock()
	defer o.set.mu.Unlock()
	o.refs--
	if o.refs == 0 {
		o.idle = time.Now()
	}
}

// InUse reports whether a medium has users other than an import.
func (o *Handle) InUse() bool {
	o.set.mu.Lock()
	defer o.set.mu.Unlock()
	return o.refs > 0 && o.Import() == nil
}

// Poll waits until ok returns true, ctx ends, or the medium is lost.
func Poll(ctx context.Context, o *Handle, ok func() bool) error {
	t := time.NewTicker(50 * time.Millisecond)
	defer t.Stop()
	for !ok() {
		select {
		case <-ctx.Done():
			return nil
		case <-o.medium.Lost():
			return fmt.Errorf("volume %q: %w", o.name, atoll.ErrFenced)
		case <-t.C:
		}
	}
	return nil
}

// Recoding reports whether segments are being brought into the form that the medium's policy asks for.
func (o *Handle) Recoding() bool { return o.usable() && o.medium.Valid() && o.medium.Recoding() }

// reorganizing reports whether a close would interrupt the encoding or reordering of the medium's data. It is
// false for a deleted medium, because keeping that open delays the freeing of its space.
func (o *Handle) reorganizing() bool {
	return o.usable() && !isDeleted(o.medium.Info()) && (o.Recoding() || o.volume.Reordering())
}
