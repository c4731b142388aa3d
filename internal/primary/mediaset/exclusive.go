package mediaset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// ExclusiveOptions say what the holder of an Exclusive is going to do.
type ExclusiveOptions struct {
	// Check runs once others are kept out, and before anything changes. It may be nil.
	Check func(context.Context) error
	// Rollback makes Abort, or a crash, undo the holder's writes.
	Rollback bool
	// Engine opens the file system or database again for the holder, who otherwise writes raw pages.
	Engine bool
	// Remote lets an NBD client write under the ID. The Exclusive is aborted if that client falls silent.
	Remote bool
	// Receiving accepts a receiving medium. That has no clients to keep out and nothing to roll
	// back, so the other options do not apply to it.
	Receiving bool
	// Locking says that the holder only sets the import lock, which may be set already. Others wait for it.
	Locking bool
	// Awaited makes others wait for the holder, as they do for a restore, instead of being refused.
	Awaited bool
}

// Exclusive is the sole use of a medium's working state. It ends with Commit or Abort. If either
// fails, the medium is closed, and its record decides whether the next open rolls back (rollback.go).
type Exclusive struct {
	id        string
	begun     time.Time
	set       *Set
	o         *Handle
	opts      ExclusiveOptions
	written   int64 // written is the volume's count of written bytes at the start.
	receiving bool  // The medium was a receiving one at the start.
	evicted   bool  // The engine that clients used has been closed.
	note      stagingNote
	released  chan struct{}

	// Set.mu guards these fields of a remote import.
	seen   time.Time
	ending bool
}

// Exclusive keeps all others out of a medium. A volume must have no clients (ErrBusy). Those of a
// file system or database are evicted after their acknowledged writes have been stored.
func (o *Handle) Exclusive(ctx context.Context, opts ExclusiveOptions) (*Exclusive, error) {
	x := &Exclusive{
		id: NewID(), begun: time.Now(), set: o.set, o: o, opts: opts, written: o.volume.Stats().WriteBytes,
		released: make(chan struct{}), seen: time.Now(),
	}
	if err := o.export.IfDetached(ctx, func() error { return x.claim(ctx) }); err != nil {
		return nil, err
	}
	if x.receiving {
		return x, nil
	}
	if err := o.export.Change(ctx, func() error { return x.prepare(ctx) }); err != nil {
		return nil, errors.Join(err, x.Abort())
	}
	return x, nil
}

// claim makes x the medium's holder. It waits a little for the users of a volume, which may be leaving.
func (x *Exclusive) claim(ctx context.Context) error {
	busy := func(what string) error {
		if x.o.slot.holder.Load() != nil {
			return errImporting(x.o.medium.Info())
		}
		return api.WithHint(fmt.Errorf("volume %q %s: %w", x.o.name, what, atoll.ErrBusy), "disconnect its clients first")
	}
	for try := 0; ; try++ {
		if claimed, err := x.tryClaim(); claimed || err != nil {
			return err
		}
		if try >= 50 {
			if n := x.o.export.Clients(ctx); n > 0 {
				return busy(fmt.Sprintf("has %d NBD connections", n))
			}
		}
		if try >= 250 || retry.Sleep(ctx, 20*time.Millisecond) != nil {
			return busy("is in use")
		}
	}
}

// tryClaim returns false without an error while a volume has other users, or the holder is about to end.
func (x *Exclusive) tryClaim() (bool, error) {
	x.set.mu.Lock()
	defer x.set.mu.Unlock()
	o := x.o
	rec, taken := o.medium.Info(), o.slot.holder.Load() != nil
	locked := o.importLocked() && !x.opts.Locking
	x.receiving = Receiving(rec)
	switch {
	case o.slot.holder.Load().brief():
		return false, nil
	case x.receiving && !x.opts.Receiving:
		return false, RefuseReceiving(rec)
	case x.receiving && taken:
		return false, fmt.Errorf("%s is receiving another version: %w", naming.Called(rec), atoll.ErrBusy)
	case x.receiving:
	case taken || locked:
		return false, errImporting(rec)
	case rec.Kind == catalog.KindVolume && o.refs > 1:
		x.set.askToLeave(o)
		return false, nil
	}
	o.slot.holder.Store(x)
	return true, nil
}

func errImporting(rec catalog.Medium) error {
	return api.WithHint(fmt.Errorf("%s has an import in progress: %w", naming.Called(rec), atoll.ErrBusy), "retry when the import has ended; versions can be read meanwhile")
}

// prepare evicts the clients and records how to recover from a crash.
func (x *Exclusive) prepare(ctx context.Context) error {
	if err := x.o.RefuseObjectLock(ctx); err != nil {
		return err
	}
	if x.opts.Check != nil {
		if err := x.opts.Check(ctx); err != nil {
			return err
		}
	}
	// Closing the engine must finish even if the caller leaves.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CloseTimeout)
	defer cancel()
	x.evicted = true
	return x.o.restartEngine(ctx, restart{by: x, stayClosed: !x.opts.Engine, meanwhile: func(ctx context.Context) error {
		if err := x.o.RefuseObjectLock(ctx); err != nil { // A client may have enabled it before it was evicted.
			return err
		}
		return x.writeNote(ctx)
	}})
}

// brief reports whether x, which may be nil, is about to end: it sets the import lock, restores, or has just
// made a receiving medium an ordinary one.
func (x *Exclusive) brief() bool {
	if x == nil {
		return false
	}
	return x.opts.Locking || x.opts.Awaited || x.receiving && !Receiving(x.o.medium.Info())
}

// awaitBriefHolder waits for a brief holder, so that the caller is not refused because of it.
func (o *Handle) awaitBriefHolder(ctx context.Context) {
	if x := o.slot.holder.Load(); x.brief() {
		select {
		case <-x.released:
		case <-o.ended:
		case <-ctx.Done():
		}
	}
}

// ID returns the random ID by which a remote client names x.
func (x *Exclusive) ID() string { return x.id }

// Begun returns when x began.
func (x *Exclusive) Begun() time.Time { return x.begun }

// Handle returns the medium that x holds, which does not close as idle meanwhile.
func (x *Exclusive) Handle() *Handle { return x.o }

// Written returns how many bytes the holder has written.
func (x *Exclusive) Written() int64 { return x.o.volume.Stats().WriteBytes - x.written }

// Commit keeps what the holder has written, which the holder must have made durable. edit, which may
// be nil, changes the medium's record in the same step. After an error the outcome is unknown.
func (x *Exclusive) Commit(ctx context.Context, edit func(*catalog.Medium)) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CloseTimeout)
	defer cancel()
	v, o := x.set, x.o
	err := o.medium.Update(ctx, func(m *catalog.Medium) {
		settings.Staging.Set(m, "")
		if edit != nil {
			edit(m)
		}
	})
	if err != nil {
		o.Drop()
		return err
	}
	if x.note.Base != 0 {
		if err := o.volume.DeleteVersion(ctx, x.note.Base); err != nil {
			v.log.Warn("rollback point of an import not removed; the next open removes it", "medium", o.id, "ver", x.note.Base, "err", err)
		}
	}
	receiving := Receiving(o.medium.Info())
	if receiving != x.receiving {
		// A catalog that is restored with the former record would let transfers and clients overwrite each other.
		o.medium.NoteRecord(ctx)
	}
	if !receiving && !x.opts.Engine && o.restartEngine(ctx, restart{by: x}) != nil {
		o.Drop() // The medium's next user gets the error.
	}
	x.release()
	return nil
}

// Abort ends x, and undoes its writes if it has Rollback. A receiving medium keeps them.
func (x *Exclusive) Abort() error {
	if x.evicted {
		ctx, cancel := context.WithTimeout(x.set.closing, CloseTimeout)
		defer cancel()
		err := x.Disconnect(ctx)
		if err == nil {
			undo := func(ctx context.Context) error { return x.note.rollBack(ctx, x.o) }
			err = x.o.restartEngine(ctx, restart{by: x, discard: true, meanwhile: undo})
		}
		if err != nil {
			x.o.Drop() // x stays the holder, because the next opening would undo what a client wrote now.
			return fmt.Errorf("roll back import %s: %w", x.id, err)
		}
	}
	x.release()
	return nil
}

// release lets others in. It is the last step, so that they find no trace of x.
func (x *Exclusive) release() {
	x.set.mu.Lock()
	defer x.set.mu.Unlock()
	if x.o.slot.holder.CompareAndSwap(x, nil) {
		x.o.idle = time.Now()
		close(x.released)
	}
}

// Import returns the Exclusive that keeps clients out of the medium, or nil.
func (o *Handle) Import() *Exclusive { return o.slot.importer() }
